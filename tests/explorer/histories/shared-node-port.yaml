# A limit: a dead pod keeps its share while a live one answers at the same node port.
services: {web: /aaab/ab}
node_ports: [west]
steps:
- 14 drop west pod=web 30
- 40 expect east web west north
