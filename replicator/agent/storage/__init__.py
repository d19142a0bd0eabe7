"""Stores an agent's replica in its journal, and restores it."""
