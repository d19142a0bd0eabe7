# The garbage collection of a companion Service is not blamed on another controller.
services: {web: /ab/}
node_ports: [west]
steps:
- 10 recreate west web 1
- 25 recreate west web 1
- 40 recreate west web 1
