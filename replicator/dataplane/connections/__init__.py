"""Turns routes into orders for the node agents, which close open connections."""
