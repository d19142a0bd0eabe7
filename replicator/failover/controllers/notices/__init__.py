"""Tells users what they should repair.

``service_warnings``, ``name_warnings``, ``coverage_gaps`` and ``unused_pods`` find what is wrong.
``events`` reports that, and each failover, as Kubernetes Events.
``lost_annotations`` tells ``status`` of objects that were recreated without their annotations.
"""
