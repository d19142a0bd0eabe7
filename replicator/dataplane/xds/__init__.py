"""Streaming xDS (ADS, state of the world). Needs the ``xds`` extra; imported only when enabled.

A new leader waits up to 10 seconds for missing peers, which is within gRPC's 15-second resource
timeout, and then uses its EndpointSlices or its state directory. If it has neither, running clients
lose those peers' endpoints after 30 seconds.
"""
