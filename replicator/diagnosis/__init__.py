"""Turns the findings of all clusters' agents into one entry per cause. No I/O.

:mod:`.reports` reads each status document, :mod:`.attribution` finds the cluster that faulty paths
share, :mod:`.grouping` gives each finding to the cause that explains it, by the steps in
:mod:`.cluster_causes` and :mod:`.service_causes`, and :mod:`.entries` describes and orders the
causes. ``doctor`` and the status page both show the result.
"""
