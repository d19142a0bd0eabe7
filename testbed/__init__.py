"""Real and modelled clusters, agents and specimens that tests and benchmarks share."""
