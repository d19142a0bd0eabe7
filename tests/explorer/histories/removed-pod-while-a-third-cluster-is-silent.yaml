# A new leader removes a connected cluster's old pods without waiting for another cluster.
services: {api: /cab/bcc, pay: /cb/cb}
steps:
- 14 leader east kill same-disk
- 14.1 cut north 4
- 14.6 drop north zone=b 8
- 15.1 scale north pay a
- 16.2 silence west 30
- 19.2 leader east kill new-disk
seed: 20234
