# Each step outdates a cache of the agent. The mutants of tests/project/test_mutants.py rely on them.
services: {web: a/aabb/ab, pay: a/aabb/ab, api: a/ab/a, db: /ab/a}
families: [IPv4, IPv6]
node_agents: false
fallback: auto
standby: true
steps:
  - 0 edit east api opt_out 12
  - 4 unready east pod=api 20
  - 5 ask east routed web west
  - 14.3 subscribe east web endpoints 70
  - 16 scale west pay aabbc
  - 16 scale east web none
  - 24 drop west node=a1 14
  - 26 edit east pay no_probes 12
  - 26 edit north api no_probes 12
  - 36 port west db frontend
  - 36 port north db frontend
  - 40 recreate north pay 12
  - 44 scale east web b
  - 46 edit east api overlap 10
  - 66 edit east web empty_slice 0
  - 74 edit east web expire_watches 3
  - 75 edit east pay backend 10
