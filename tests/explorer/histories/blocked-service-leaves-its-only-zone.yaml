# A blocked service that looks like a dark zone stays off when it gets a pod in another zone.
services: {api: /bb/ab, pay: /c/ac}
steps:
- 14 drop west service=api 50
- 36 scale west api cb
