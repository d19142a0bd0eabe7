"""Overload control: limits on connections, handshakes, links and CPU time."""
