# A cluster stays the nearest when its last probed service is gone, also for fresh agents.
services: {pay: a/cc/c, sql: /ca/cb}
steps:
- 1 annotate east sql failover=nearest
- 20 scale west pay none
