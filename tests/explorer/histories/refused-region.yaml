# A firewall that refuses only new connections closes no open one.
services: {web: /ab/a, pay: /ab/a}
steps:
- 10 refuse west all 15
- 20 expect east web north
