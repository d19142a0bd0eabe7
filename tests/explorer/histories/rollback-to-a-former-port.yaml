# A blocked service stays off when it returns to a port that accepted probes before the outage.
services: {api: /ab/aa, pay: /a/ab}
steps:
- 14 port north api at-once
- 24 drop north service=api 40
- 45 port north api at-once
