# The only local pod times out on a node that answers, and clients leave it.
services: {api: a/ab/, db: abcabc/a/}
steps:
- 10 load east api 0.5 49
- 14 drop east pod=api 45
