"""Turns the findings of all clusters' agents into one entry per cause. No I/O.

:mod:`.reports` reads each status document, :mod:`.attribution` finds the cluster that faulty paths
share, :mod:`.grouping` gives each finding to the cause that explains it, by the steps in
:mod:`.cluster_causes` and :mod:`.service_causes`, and :mod:`.entries` describes and orders the
causes. ``doctor`` and the status page both show the result.

Agents send five names for each of ten groups of services, so a count can be a lower bound, marked
"at least". Beside a fault, ``doctor`` shows every failing service but only three other warnings.
``status`` groups in the same way, but from one agent's view, so it may name a path where ``doctor``
can name a cluster.
"""
