# A terminating pod that has closed its listener keeps its connections.
services: {web: /abbc/}
steps:
- 10 scale west web abc
- 10 refuse west zone=b 7
