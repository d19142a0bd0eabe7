"""Judges the agents by the modelled pods, faults and kube-proxy, never by their own verdicts."""
