# Clients and their connections leave a dead pod that its silent cluster published as ready.
services: {web: /aab/a}
steps:
- 12 silence west 40
- 14 drop west pod=web 38
