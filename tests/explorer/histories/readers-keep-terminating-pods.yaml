# xDS and discovery clients got no endpoints while a service's only pods terminated, but still served.
services:
  pay: /ab/
steps:
- 5.3 poll east all prometheus 1 25
- 5.3 subscribe east all endpoints 25
- 14 rollout west pay recreate
node_agents: false
