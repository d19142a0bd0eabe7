# A blocked service looks like a dark zone. Its new pods in other zones get no traffic either.
services: {api: /bb/ac, web: /ac/b}
steps:
- 1 annotate east api failover=west,*
- 14 drop west service=api 40
- 30.1 scale west api cac
