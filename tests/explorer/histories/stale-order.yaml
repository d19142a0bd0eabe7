# An order that cannot be withdrawn spares an endpoint that was turned on again.
services:
  web: a/abb/bac
steps:
- 3 annotate east web min-ready=3
- 16 leader east kill new-disk
- 18.5 drain north all close 4
- 23.5 api east orders 403 15
- 24.5 port north web rolling
seed: 1
