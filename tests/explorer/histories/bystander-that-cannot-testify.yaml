# A verdict with one witness ends at once when a service arrives that probes cannot test.
services: {api: a/aaa/bbb, vault: /ba/bc}
steps:
- 1 annotate east vault failover=west,*
- 14 drop west service=api 40
- 33.2 rollout west vault recreate
