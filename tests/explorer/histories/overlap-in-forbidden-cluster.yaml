# A slice kept recording a forbidden cluster's address after a local pod had got the same one.
services:
  router: /ab/
steps:
- 1 annotate east router failover=north,east
- 20 edit east router overlap 25
