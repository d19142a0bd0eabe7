# The end of a zone's verdict does not turn off the terminating pods that serve in other zones.
services: {web: /caab/acb}
steps:
- 14 refuse west zone=a 50
- 29 refuse north all 30
- 43.5 recreate west web 1
- 44.5 rollout west web recreate
