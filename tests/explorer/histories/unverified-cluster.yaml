# A cluster that becomes unverified leaves no finding on a service that never accepted.
services:
  db: /baab/a
  vault: aa/b/
steps:
- 30.5 port north db at-once
- 31 port west db frontend
- 31.5 port west db rolling
- 48.1 port north db frontend
seed: 10116
reuse_addresses: true
