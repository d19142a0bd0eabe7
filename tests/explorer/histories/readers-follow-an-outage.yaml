# xDS and discovery clients leave a dark cluster, and keep no reserve in a drained one.
services: {web: /aabb/ab, pay: a/aabb/ab}
node_agents: false
fallback: auto
steps:
  - 1.3 subscribe east all clusters 50
  - 1.3 poll east all prometheus 1 50
  - 1.3 poll east all rest 1 50
  - 10 drain north all plain 8
  - 24 drop west all 20
