"""Operator decisions and cluster health, stored in a ConfigMap or a file to outlive the agent."""
