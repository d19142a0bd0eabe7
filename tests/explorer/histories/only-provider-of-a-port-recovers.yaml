# Only west has the second port. It returns with a dead pod, which the first port must not get.
services: {pay: ab/ab/bc}
steps:
- 5 subscribe east all endpoints 80
- 40 refuse west all 28
- 54 refuse west pool=2 28
seed: 910179
one_port: [east/pay, north/pay]
