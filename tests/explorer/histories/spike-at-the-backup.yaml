# A spike just after a failover brings the lossy primary back, but only until the next retry.
services: {db: /abc/abc}
steps:
- 1 annotate east db affinity=local
- 1 annotate east db failover=west,north
- 10 load east db 0.3 254
- 14 lose west all 70 250
- 45 load east db 5 15
