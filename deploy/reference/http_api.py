"""Generates the list of the operator API's read routes."""

from deploy.reference.markdown import code, prose, table
from replicator.api.queries import QUERIES


def routes() -> str:
    parts = []
    for name, route in QUERIES.items():
        parts.append(f"### GET /v1/{name}\n\n{prose(str(route.ask.__doc__))}\n")
        if route.remote_allowed:
            parts.append(f"For a connected peer, use `/v1/at/CLUSTER/{name}`.\n")
        rows = [
            (code(one.name), one.kind.about, one.about + " Required." * one.needed)
            for one in route.parameters
        ]
        if rows:
            parts.append(table(("Parameter", "Value", "Description"), rows))
    return "\n".join(parts)
