"""Deterministic simulation of the production replication and routing code in virtual time."""
