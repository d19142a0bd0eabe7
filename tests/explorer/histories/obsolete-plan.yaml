# Slow writes do not go on to turn off a pod that has recovered meanwhile.
services: {db: a/a/a}
steps:
- 10 cut east 40
- 30 api east slices slow 15
- 31 unready east service=db 1
