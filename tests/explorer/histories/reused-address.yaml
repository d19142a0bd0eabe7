# A pod that reuses an outdated address does not prove a port that admits only clients.
services:
  api: aaba/a/ba
  web: /aaa/b
  vault: bba/abbb/aba
steps:
- 1 annotate east api close-connections-after=2s
- 1 annotate east web affinity=none
- 1 annotate east web affinity=
- 1 annotate east vault close-connections-after=2s
- 1 annotate east vault failover=west,*
- 14 cut west 80
- 29 drop north zone=b 20
- 44 scale west vault a
- 44.5 drain west web evacuate 4
- 52.5 drop west all 8
- 53 rollout north api rolling
- 55 drop north service=api 4
- 67 drop west pod=web 4
- 68 recreate north api 1
- 80 rollout west api rolling
- 92 drain north all plain 4
- 92.1 rollout east vault recreate
seed: 11651
clients:
- east
- west
- north
node_ports:
- east
fallback: true
reuse_addresses: true
