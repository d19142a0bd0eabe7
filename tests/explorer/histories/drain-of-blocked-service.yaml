# A drain's long closing delay does not keep dead connections open.
services: {web: /ab/ab, pay: /ab/}
steps:
- 1 annotate east web close-connections-after=600s
- 20 drop west service=web 70
- 24 drain west web close 70
