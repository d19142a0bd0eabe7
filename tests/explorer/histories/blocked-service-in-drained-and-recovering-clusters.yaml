# A service that blocks probes everywhere stays in a drained cluster while half of another returns.
services: {pay: /aabbc/bc, api: /aabb/ab, vault: /aabbac/bc}
steps:
- 1 annotate east vault affinity=none
- 14 drop west all 12
- 14 drop west pool=1 30
- 24.3 drain north all close 8
