# Probes of a local service resume when it gets a second pod.
services: {api: c/a/a, pay: abc/a/a}
steps:
- 14 refuse east node=a2 60
- 20 scale east api aac
