"""Generates the list of the operator API's read routes."""

from deploy.reference.markdown import code, prose
from replicator.reports.api.queries import QUERIES


def routes() -> str:
    local = ", ".join(code(name) for name, route in QUERIES.items() if not route.remote_allowed)
    parts = [f"`/v1/at/CLUSTER/NAME` asks a connected peer for any route except {local}.\n"]
    for name, route in QUERIES.items():
        required = "&".join(parameter.name for parameter in route.parameters if parameter.needed)
        request = code(f"GET /v1/{name}?{required}".removesuffix("?"))
        parts.append(f"- {request}: {' '.join(prose(str(route.ask.__doc__)).split())}")
        optional = (parameter for parameter in route.parameters if not parameter.needed)
        parts += (f"    - {code(parameter.name)}: {parameter.about}" for parameter in optional)
    return "\n".join(parts) + "\n"
