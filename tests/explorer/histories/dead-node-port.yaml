# Clients leave a dead node behind which a service has node ports.
services: {web: /aab/a}
node_ports: [west]
steps:
- 14 drop west node=a1 38
