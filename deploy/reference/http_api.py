"""Generates the list of the operator API's read routes."""

from deploy.reference.markdown import code, definitions, prose
from replicator.api.queries import QUERIES


def routes() -> str:
    local = ", ".join(code(name) for name, route in QUERIES.items() if not route.remote_allowed)
    parts = [f"`/v1/at/CLUSTER/NAME` asks a connected peer for any route except {local}.\n"]
    for name, route in QUERIES.items():
        parts.append(f"### GET /v1/{name}\n\n{prose(str(route.ask.__doc__))}\n")
        rows = [
            (f"{code(one.name)} ({one.kind.about})", one.about + " Required." * one.needed)
            for one in route.parameters
        ]
        if rows:
            parts.append(definitions(rows))
    return "\n".join(parts)
