"""Says what an agent knows: its views, the HTTP API and diagnosis."""
