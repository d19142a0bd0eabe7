"""Measures an agent in a busy clusterset of 3, 12 or 30 clusters."""

SERVICES = tuple(f"s{number}" for number in range(50))
PODS = 2
"""The pods of each Service in each cluster. The clients' cluster runs every second Service."""
CHANGES_PER_SECOND = 30
"""In all clusters together."""
FAILOVER = "c1,c2,*"
LIMIT_SECONDS = 30
"""A failover that takes longer is recorded as None."""
