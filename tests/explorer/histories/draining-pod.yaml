# A terminating pod that has closed its listener keeps its connections.
services: {web: /abbc/}
steps:
- 14 scale west web abc
- 14 refuse west zone=b 7
