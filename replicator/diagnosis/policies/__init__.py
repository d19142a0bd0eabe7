"""Finds the NetworkPolicies that let clients reach a service's local pods, but not its remote ones.

Probes cannot see this, because such a policy selects the clients and not the agent. :mod:`.rules`
parses policies, :mod:`.pods` resolves their selectors, :mod:`.destinations` reads the endpoints of
each service port, :mod:`.blocking` compares them, and :mod:`.report` describes the result.
"""
