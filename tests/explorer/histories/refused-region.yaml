# A firewall that refuses only new connections closes no open one.
services: {web: /ab/a, pay: /ab/a}
steps:
- 14 refuse west all 15
- 24 expect east web north
