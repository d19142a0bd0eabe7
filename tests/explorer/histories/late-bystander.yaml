# A service that becomes ready does not wait out the recovery from another service's outage.
services:
  web: /cc/b
  vault: b/b/bcc
steps:
- 1 annotate east vault affinity=none
- 1 annotate east vault min-ready=2
- 14 refuse west pod=web 40
- 22 drop north service=web 30
- 22.5 refuse west service=web 1
- 23.5 refuse west pod=web 1
- 35.5 unready west service=vault 8
- 41.5 drop west service=web 4
- 49.5 unready north pod=web 8
seed: 10481
families:
- IPv4
- IPv6
reuse_addresses: true
