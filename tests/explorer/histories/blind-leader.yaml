# A fault that only the leader sees closes no connection.
services: {web: /ab/a, pay: /ab/a, sql: /a/a}
steps:
- 10 blind west all 15
- 20 expect east sql north
