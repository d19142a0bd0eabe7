# A cluster that answers again after a blip beats one that blocks the service.
services: {web: /ab/ab, pay: /ab/}
steps:
- 14 drop west service=web 50
- 39 drop north all 4
- 47 expect east web north
