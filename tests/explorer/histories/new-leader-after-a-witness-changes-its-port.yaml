# A dark region stays off under a new leader, although only one service can still testify there.
services: {api: /aa/bab, db: b/baab/ab}
steps:
- 14 drop west all 80
- 40.5 port west db at-once
- 77.6 leader east kill new-disk
