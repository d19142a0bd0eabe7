# A dead pod among 28 addresses is found in time.
services:
  pay: /cbbbaccaabcaba/a
steps:
- 22 drop west pod=pay 50
seed: 10115
families: [IPv4, IPv6]
