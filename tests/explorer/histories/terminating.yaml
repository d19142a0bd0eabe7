# A terminating pod that still serves beats a pod in a dark zone.
services: {web: /ab/, pay: /ab/}
steps:
- 14 drop west zone=a 30
- 34 scale west web a
