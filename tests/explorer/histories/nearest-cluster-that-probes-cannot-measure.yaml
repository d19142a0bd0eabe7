# A cluster stays the nearest when only a service that blocks probes is left there.
services: {pay: a/cc/c, vault: /ca/cb}
steps:
- 1 annotate east vault failover=nearest
- 20 scale west pay none
