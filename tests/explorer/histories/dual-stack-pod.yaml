# Both addresses of a dead pod with two ports are set aside in time.
services:
  api: /abb/bbb
  pay: /bbab/ab
steps:
- 14 drop west node=a1 15
- 27.2 drop west node=a1 15
seed: 54
families:
- IPv4
- IPv6
