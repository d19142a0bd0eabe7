"""Origins: the signed set of elements that each cluster publishes, and its local replica.

Replication has these known limits:

- Corruption of the state in memory is detected only when an update no longer matches its signed
  hash, or at a restart.
- Timestamps never go backwards. After a clock that ran ahead is corrected, changes therefore carry
  future timestamps until real time catches up.
"""
