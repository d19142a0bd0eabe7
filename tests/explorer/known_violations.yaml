# The rules that the agent is known to violate, by history or seed.
# A test fails if an entry is missing, and also if its violation no longer occurs.
2: [served/dead-node]
7: [policy/needed-unused, isolated/moved]
9: [served/dead-endpoint, policy/needed-unused]
all-local-pods-dead: [served/dead-endpoint, policy/needed-unused]
most-pods-dead: [served/dead-node]
