"""TCP probes and their verdicts. Only ``prober`` and ``dialer`` do I/O.

``reachability`` schedules the probes of one cluster, and the other ``*_reachability`` modules judge
its zones, services and endpoints. ``witnesses`` decides how wide a verdict may be and when it has
outlived its evidence. ``evidence`` has the recovery delay, and ``packet_loss`` judges a path that
answers badly. :mod:`replicator.routing.selection` ranks the results.
"""
