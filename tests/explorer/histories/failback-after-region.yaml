# A blocked service whose port changed during a wider outage does not return with its cluster.
services:
  pay: /cc/bacb
  broker: /cb/bbb
steps:
- 14 drop west service=broker 80
- 15 blind west all 50
- 38 port west broker at-once
seed: 83
