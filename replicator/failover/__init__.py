"""Probes pods, chooses the endpoints of each service, and writes them."""
