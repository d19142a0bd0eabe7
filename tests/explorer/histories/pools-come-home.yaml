# Connections return after a failback, also if the leader changes during their delay.
services: {web: a/ab/, pay: a/ab/}
steps:
- 10 unready east service=web 15
- 10 unready east service=pay 60
- 95 leader east kill new-disk
- 150 expect east pay east
