# A new leader finds out which last resort answers before it turns on the others.
services: {pay: /c/, web: bba/bb/cb, db: /aa/cbcb, sql: acb/b/bb}
steps:
- 14 drop west zone=c 80
- 15 drop north all 50
- 39 leader east kill new-disk
- 62 refuse west all 15
- 70 leader east stop same-disk
seed: 20613
node_ports: [north]
