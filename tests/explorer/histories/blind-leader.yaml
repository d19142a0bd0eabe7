# A fault that only the leader sees closes no connection.
services: {web: /ab/a, pay: /ab/a, sql: /a/a}
steps:
- 14 blind west all 15
- 24 expect east sql north
