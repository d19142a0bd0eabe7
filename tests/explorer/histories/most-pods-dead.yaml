# Clients leave a dead node that has two of a service's three pods.
services: {web: /aaa/ab, pay: /aa/ab}
steps:
- 14 drop west node=a2 30
