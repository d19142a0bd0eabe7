# A primary with 12 pods loses 70% of its packets, and clients leave it for 5 idle pods.
services: {db: /abcabcabcabc/abcab}
standby: true
steps:
- 1 annotate east db affinity=local
- 1 annotate east db failover=west,north
- 10 load east db 1.2 49
- 14 lose west all 70 45
