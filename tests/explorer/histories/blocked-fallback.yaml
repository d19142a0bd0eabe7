# Fallback endpoints of a blocked service do not join a terminating pod that still serves.
services:
  pay: /bba/a
  vault: /ab/caaa
steps:
- 14 drop west service=pay 40
- 40.6 rollout north pay recreate
seed: 169
fallback: true
