"""The replication state machine. It performs no I/O and returns effects for the agent to run."""
