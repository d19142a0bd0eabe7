# A new leader keeps using a cluster whose round trip is longer than the usual timeout of a probe.
services: {web: a/bbba/ca}
steps:
- 1 annotate east web min-ready=3
- 14 slow west 2 80
- 64 leader east kill new-disk
