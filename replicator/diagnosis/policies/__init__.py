"""Finds the NetworkPolicies that admit a service's traffic within a cluster, but not between them.

Probes cannot see this, because they come from the agent and skip some ports. :mod:`.rules` parses
policies, :mod:`.pods` resolves their selectors, and :mod:`.destinations` reads the endpoints of
each service port. :mod:`.blocking` judges the clients' egress rules, and :mod:`.ingress` the
servers' ingress rules. :mod:`.suggestion` and :mod:`.audience` write the fix for :mod:`.report`.
"""
