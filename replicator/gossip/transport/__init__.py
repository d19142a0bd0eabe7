"""Connections between agents: WebSocket over mutual TLS 1.3."""
