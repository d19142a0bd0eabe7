# A cluster stays the nearest when its last probed service is gone, also for fresh agents.
services: {pay: a/cc/c, vault: /ca/cb}
steps:
- 1 annotate east vault failover=nearest
- 20 scale west pay none
