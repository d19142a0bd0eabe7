# The restart of a pod with publishNotReadyAddresses is no outage of its zone.
services: {broker: /bac/, sql: b/b/}
steps:
- 0 annotate east sql affinity=none
- 15 unready west pod=broker 8
