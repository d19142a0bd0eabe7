# A cluster that answers again after a blip beats the preferred one, which is dark.
services: {web: /ab/ab}
steps:
- 0 annotate east web failover=west,*
- 10 drop west all 35
- 25 drop north all 4
- 33 expect east web north
