# An isolated new leader keeps the local pods of an import whose port changes.
services: {db: a/a/a}
steps:
- 20 cut east 45
- 25 leader east stop new-disk
- 50 port east db frontend
