# Slow writes do not go on to turn off a pod that has recovered meanwhile.
services: {db: a/a/a}
steps:
- 14 cut east 40
- 34 api east slices slow 15
- 35 unready east service=db 1
