"""Decides which endpoints receive traffic from this cluster. Free of I/O and clocks."""
