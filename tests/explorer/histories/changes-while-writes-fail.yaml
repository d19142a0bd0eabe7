# Changes during an API fault do not lengthen the backoff, so a removed pod leaves soon after it.
services:
  api: /ca/caa
steps:
- 45.1 api east slices 429 20
- 46.2 scale north api ca
- 51.3 weight west all 25 8
seed: 25126
families:
- IPv4
- IPv6
