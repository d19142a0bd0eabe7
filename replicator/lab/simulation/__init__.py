"""Deterministic simulation of the production replication and routing code in virtual time.

Links, disks, clocks and signatures are simulated. At the end of a schedule all faults are repaired,
and the replicas must converge within 120 virtual seconds.

With more than 16 origins, the simulator checks only those that changed and a rotating sample. It
checks the agreement of outputs, the replacement of an agent and redundant writes only once per
schedule. It does not cover:

- SQLite, sockets, TLS, asyncio scheduling, Kubernetes, or delayed and failed writes of slices and
  checkpoints
- ServiceImports, stale policies, or the failure of single pods that are still published as ready
- malicious peers, real signatures, or loss and reordering within a link
- the guard against forgetting a live cluster, whose one-minute wait is longer than a schedule
- CPU cost, because computation takes no virtual time
"""
