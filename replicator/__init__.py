"""Replicates Kubernetes service endpoints between clusters, without a central control plane."""

__version__ = "2.2.0"
