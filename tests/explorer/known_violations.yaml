# The rules that the agent is known to violate, by history or seed.
# A test fails if an entry is missing, and also if its violation no longer occurs.
swamped-last-pod: [harmless/dead-turned-on, harmless/live-turned-off, served/dead-service]
terminating-survivor: [harmless/live-turned-off]
# To agents without a checkpoint, a cluster that blocks all probes looks like one without a route.
nearest-cluster-that-probes-cannot-measure:
  [recovered/endpoints-differ, recovered/reports-traffic_to_unverified_cluster]
loss-move-overloads-the-rest: [goodput/below-no-probes]
