# Clients leave the local pods of a `backend` Service when all of them are dead but Ready.
services: {api: aa/ab/ab, web: abc/ab/ab}
steps:
- 14 drop east pod=api 35
- 14 drop east pod=api 35
