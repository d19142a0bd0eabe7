# A good pod does not inherit the doubled recovery delay of the pod that it replaces.
services: {web: a/a/, pay: /ab/}
steps:
- 0 annotate east web affinity=none
- 14 refuse west pod=web 13
- 42 refuse west pod=web 13
- 80 refuse west pod=web 22
- 93 expect east web east
- 94 rollout west web rolling
- 114 expect east web east west
