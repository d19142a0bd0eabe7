# Clients leave a cluster that loses half of its packets, and keep their connections.
services: {web: /ab/ab, pay: /ab/ab}
steps:
- 14 lose west all 50 40
