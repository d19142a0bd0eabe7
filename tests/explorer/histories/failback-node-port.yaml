# The recreation of a blocked Service with node ports does not restore it.
services: {web: /ab/ab, pay: /ab/}
node_ports: [west]
steps:
- 0 annotate east web failover=west,*
- 0 annotate east web close-connections-after=2s
- 14 drop west service=web 50
- 34 recreate west web 1
