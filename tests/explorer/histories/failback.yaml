# A new target port does not restore a blocked service.
services: {web: /ab/ab, pay: /ab/}
steps:
- 0 annotate east web failover=west,*
- 0 annotate east web close-connections-after=2s
- 10 drop west service=web 50
- 30 port west web at-once
