# A leader change in the cluster of a blocked service does not move a database that probes skip.
services: {pay: /b/ac, router: /a/cab}
steps:
- 1 annotate east router min-ready=3
- 32 leader north kill same-disk
- 33 drop north service=pay 20
