# Clients of a recovering cluster, even a drained one, do not move to another that has a dead pod.
services: {web: /aa/aab, pay: /aa/b}
steps:
- 14 drop west service=web 40
- 25.5 drop north service=web 36
- 46 drain west web evacuate 30
- 49.5 drop north pod=web 15
seed: 20156
