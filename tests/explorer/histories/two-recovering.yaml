# A second recovering cluster, whose service is dead, does not join the one in use.
services:
  web: /a/ab
  db: /ba/baab
steps:
- 1 annotate east db failover=west,*
- 14 drop west pod=web 80
- 15 drop west all 50
- 30 drop north service=web 30
- 32 leader east stop same-disk
- 35 drop west all 4
- 36 unready north pod=web 1
- 36.1 api east slices 500 1
- 36.2 leader east stop new-disk
- 37.2 leader north kill same-disk
- 37.7 drop north all 1
- 40.7 api east reads 500 1
- 52.7 scale north db ab
- 57.7 drop north service=db 30
- 69.7 drop north zone=b 15
seed: 11191
node_ports:
- east
fallback: true
reuse_addresses: true
