# A good pod does not inherit the doubled recovery delay of the pod that it replaces.
services: {web: a/a/, pay: /ab/}
steps:
- 0 annotate east web affinity=none
- 10 refuse west pod=web 13
- 38 refuse west pod=web 13
- 76 refuse west pod=web 22
- 89 expect east web east
- 90 rollout west web rolling
- 110 expect east web east west
