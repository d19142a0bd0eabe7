"""Elects the leader among the agents of a cluster, and fences its writes."""
