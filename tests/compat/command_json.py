"""Lists the keys and value types of the JSON of ``drain``, ``impact``, ``explain`` and ``doctor``.

The same scenario runs when a release is recorded, and against the current code.
"""

import json
from pathlib import Path

from tests.compat.agents import eventually

FILE = "command-json.txt"
HEALTHY = (
    "impact east",
    "explain shop/cart --probe",  # Probes are off, so the agent dials no endpoint.
    "explain shop/cart/10.1.0.1",
    "drain east --dry-run",
    "drain east --wait",
    "drain east --evacuate",
)
WITHOUT_NORTH = ("impact east", "explain shop/cart", "drain north --wait", "doctor")
_DEPEND_ON_TIMING = (".committed_in", ".told")
"""The paths whose content is not recorded."""
_PROSE = ("title", "description")
_TYPES = {
    dict: "object",
    list: "array",
    str: "string",
    bool: "boolean",
    int: "number",
    float: "number",
    type(None): "null",
}


def typed_paths(value, path=""):
    """Yield the path and the JSON type of each value in a document."""
    yield f"{path or '.'} {_TYPES[type(value)]}"
    if path.endswith(_DEPEND_ON_TIMING):
        return
    if isinstance(value, list):
        for item in value:
            yield from typed_paths(item, f"{path}[]")
    elif isinstance(value, dict):
        for key, item in value.items():
            yield from typed_paths(item, f"{path}.{key}")


def declared_types(openapi):
    """Yield each key of the agent's responses with its type, also those that no scenario shows."""
    for name, schema in openapi["components"]["schemas"].items():
        for key, declared in schema.get("properties", {}).items():
            kind = {word: one for word, one in declared.items() if word not in _PROSE}
            yield f"openapi: {name}.{key} {json.dumps(kind, sort_keys=True)}"


def _start(agents, cli):
    """Start three clusters with shop/cart. Only east has shop/pay."""
    names = "west", "east", "north"
    cli("pki init ca --clusterset prod")
    cli("pki issue operator --ca ca --operator admin")
    for name in names:
        cli(f"pki issue {name} --ca ca --cluster {name} --host 127.0.0.1")
    source = agents.directory / "east" / "source"
    cart = (source / "cart.yaml").read_text()
    (source / "pay.yaml").write_text(cart.replace("cart", "pay").replace("10.1.0.", "10.1.1."))
    agents.start(*names)
    eventually(lambda: [len(agents.written(name)) for name in names] == [6, 4, 6])


def command_json(agents, cli):
    """Run the scenario. ``cli`` runs a command line in the agents' directory for its output."""

    def document(line):
        operator = " --operator operator" * line.startswith("drain")
        return json.loads(cli(f"{line} --agent {agents.address('west')} -o json{operator}"))

    def lines(state, commands):
        return {
            f"{state}: {one}: {path}" for one in commands for path in typed_paths(document(one))
        }

    _start(agents, cli)
    found = lines("healthy", HEALTHY)
    agents.stop("north")
    (agents.directory / "west" / "source" / "broken.yaml").write_text("[")
    eventually(lambda: "broken.yaml" in json.dumps(document("doctor")["causes"]))
    found |= lines("without north", WITHOUT_NORTH)
    policies = json.loads(agents.output(Path(__file__).with_name("full_policy_check.py")))
    found.update(f"network_policies: {path}" for path in typed_paths(policies))
    found.update(declared_types(json.loads(agents.request("west", "/openapi.json")[1])))
    return found
