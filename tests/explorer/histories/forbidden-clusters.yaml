# Envoy Gateway sent requests to clusters that a failover list or a drain with --last had ruled out.
services:
  web: ab/ab/ab
  api: ab/ab/ab
  db: ab/ab/ab
members:
  etcd: a/a/a
steps:
- 1 annotate east web failover=west
- 1 annotate east api affinity=none
- 14 drain north all last-close 34
- 32 leader east kill new-disk
- 50 annotate east db failover=north
fallback: auto
standby: true
node_agents: true
