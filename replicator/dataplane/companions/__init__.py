"""Companion Services, which the agent creates beside an exported Service with the same selector.

Kubernetes maintains a companion's endpoints, so it works without the agent and never has imported
slices. A *node companion* opens the node ports that ``source.advertise: nodes`` publishes. A
*health companion* answers the health checks of DNS providers and global load balancers.
"""
