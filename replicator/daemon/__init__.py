"""Assembles an agent, and runs it as a standby and then as the leader."""
