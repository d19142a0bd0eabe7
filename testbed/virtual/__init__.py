"""Runs agents in one process, with virtual time and with links and objects in memory."""
