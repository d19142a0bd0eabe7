# A new target port does not restore a blocked service.
services: {web: /ab/ab, pay: /ab/}
steps:
- 0 annotate east web failover=west,*
- 0 annotate east web close-connections-after=2s
- 14 drop west service=web 50
- 34 port west web at-once
