"""TCP probes of remote clusters and local zones. Only ``prober`` and ``dialer`` do I/O."""
