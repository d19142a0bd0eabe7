# Writes whose responses are lost are not blamed on another controller.
services: {db: ab/ab/ab}
steps:
- 9 api east slices lost 5
- 10 unready east service=db 10
- 10 unready west service=db 10
- 10 unready north service=db 10
