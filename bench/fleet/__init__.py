"""Measures failover and the cost of probes at production size; see ``python -m bench.fleet -h``."""
