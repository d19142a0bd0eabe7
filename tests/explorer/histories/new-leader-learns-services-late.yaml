# A new leader keeps the verdict on a region while it is still learning its services.
services:
  pay: /aabbac/bc
  db: /aabb/bc
  sql: /aabb/ab
steps:
- 1 annotate east pay failover=west,*
- 1 annotate east db failover=west,*
- 14 refuse west all 36
- 39 leader east kill new-disk
seed: 144
node_ports:
- north
fallback: true
