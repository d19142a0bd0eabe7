# A service that fails on a new port gets its verdict although its cluster is unverified.
services:
  db: /b/bba
  sql: /baa/ab
steps:
- 14 drop west service=db 40
- 22 weight north db 50 30
- 30 weight north db 0 1
- 33 refuse west pod=db 30
- 45 port north db at-once
- 45.1 weight north all 50 1
- 46.1 drop north service=db 30
- 46.6 drop north service=db 1
seed: 11484
fallback: true
