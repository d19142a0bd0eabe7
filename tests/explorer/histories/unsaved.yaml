# A new leader does not undo a failover that the checkpoint lacks.
services: {web: /ab/ab, pay: /ab/}
steps:
- 19 api east checkpoint 500 25
- 20 drop west service=web 45
- 42 leader east kill new-disk
