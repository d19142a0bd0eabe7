"""Generates the list of the operator API's read routes."""

from deploy.reference.markdown import code, prose
from replicator.api.queries import QUERIES


def routes() -> str:
    local = ", ".join(code(name) for name, route in QUERIES.items() if not route.remote_allowed)
    parts = [f"`/v1/at/CLUSTER/NAME` asks a connected peer for any route except {local}.\n"]
    for name, route in QUERIES.items():
        parts.append(f"- `GET /v1/{name}`: {' '.join(prose(str(route.ask.__doc__)).split())}")
        for parameter in route.parameters:
            about = parameter.about + " Required." * parameter.needed
            parts.append(f"    - {code(parameter.name)}: {about}")
    return "\n".join(parts) + "\n"
