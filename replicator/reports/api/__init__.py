"""The agent's HTTP servers (operator API, discovery, health, metrics) and the API client."""
