# A cluster that answers again after a blip beats the preferred one, which is dark.
services: {web: /ab/ab}
steps:
- 0 annotate east web failover=west,*
- 14 drop west all 35
- 29 drop north all 4
- 37 expect east web north
