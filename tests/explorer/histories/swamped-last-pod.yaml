# A pod that drops 19 SYNs in 20 looks dead, so the last resort may be pods that are dead.
services:
  api: /ab/baba
  db: /b/abbaaabaababaa
steps:
- 1 annotate east api close-connections-after=2s
- 1 annotate east api failover=west,*
- 1 annotate east db close-connections-after=2s
- 14 weight east all 25 4
- 14 load east api 0.9 80
- 14 load east db 7.5 80
- 15 refuse west all 28
- 27 unready west service=api 4
- 28 drop north service=db 45
- 29 unready north service=db 4
- 37 port east api at-once
- 37.5 drain north api plain 4
seed: 3
node_ports:
- west
fallback: true
reuse_addresses: true
