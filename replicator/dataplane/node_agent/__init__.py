"""The node agent, which closes the connections that the agent of its cluster names."""
