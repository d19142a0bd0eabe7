# Both clusters are set aside, and the only live pod is terminating, so no probe tests it.
services:
  web: /aaa/accb
steps:
- 14 cut west 80
- 56 drop north pool=1 28
- 63.6 scale north web b
seed: 268
