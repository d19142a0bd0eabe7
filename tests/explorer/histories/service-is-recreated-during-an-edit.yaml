# The explorer blamed a true report of a lost annotation.
services:
  web: /bc/cc
steps:
- 63.8 edit north web no_probes 6
- 66.8 recreate north web 1
seed: 910054
