# The other local node and another cluster answer, so the dead pod is turned off in both families.
services: {api: aa/b/a, pay: /ab/b}
families: [IPv4, IPv6]
steps:
- 14 drop east pool=1 30
