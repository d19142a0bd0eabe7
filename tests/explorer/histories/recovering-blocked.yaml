# A cluster that answers again after a blip beats one that blocks the service.
services: {web: /ab/ab, pay: /ab/}
steps:
- 10 drop west service=web 50
- 35 drop north all 4
- 43 expect east web north
