"""Finds the NetworkPolicies that admit a service's traffic within a cluster, but not between them.

Probes cannot see this, because they come from the agent and skip some ports. :mod:`.rules` parses
policies, :mod:`.pods` resolves their selectors, and :mod:`.destinations` reads the endpoints of
each service port. :mod:`.blocking` judges the clients' egress rules, and :mod:`.ingress` the
servers' ingress rules. :mod:`.suggestion` and :mod:`.audience` write the fix for :mod:`.report`.

The check assumes that an ``ipBlock`` also matches local pods, which depends on the CNI. For a
service without local pods, it knows only the selector's labels, and says "may block" if other
labels or port names would decide. With thousands of policies, Services and pods, it can more than
double the CPU time of ``doctor``.
"""
