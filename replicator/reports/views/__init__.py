"""Views of a running agent that back the HTTP API."""
