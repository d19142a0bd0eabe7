# The agent does not know the load, so it leaves two lossy clusters for eight pods that cannot take
# it, and returns eight seconds later.
services:
  db: abcabcab/abca/abca
  api: abcabcab/abca/abca
  pay: abcabcab/abca/abca
steps:
- 1 annotate east db affinity=none
- 1 annotate east api affinity=none
- 1 annotate east pay affinity=none
- 10 load east db 12.7 79
- 10 load east api 5.7 79
- 10 load east pay 4.0 79
- 14 lose west all 40 75
- 14 lose north all 40 75
seed: 71002
fallback: auto
standby: true
node_agents: false
