# Several services get new pods in one update. Their order decides which pod is probed first.
services: {web: /abc/a, pay: /abc/a, api: /abc/a, db: /abc/a}
steps:
- 3 silence west 6
- 4 scale west web aabbcc
- 4 scale west pay aabbcc
- 4 scale west api aabbcc
- 4 scale west db aabbcc
- 20 drop west node=a1 10
