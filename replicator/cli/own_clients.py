"""Names the drained cluster's own clients, which a plain drain leaves, and what would move them."""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from replicator.cli.console.suggestions import service_name
from replicator.formats.impact import SELECTOR_CAUSE
from replicator.units import listed

if TYPE_CHECKING:
    from replicator.cli.results import ImpactItem, OwnClients

_MOVED_BY_A_DRAIN = frozenset({"discovery", "health-service"})
_STEPS = {
    None: "to move them, repeat the drain with --evacuate",
    SELECTOR_CAUSE: "they use the Service's own selector, so if another cluster can serve them, "
    "move them by scaling the pods to zero or by making the selector match none (see the runbook "
    '"A bad release in one region")',
}


def own_clients(evacuation: Sequence[ImpactItem]) -> list[OwnClients]:
    """Return who stays in a plain drain, given what its cluster predicts for an evacuation."""
    rows = (row for row in evacuation if row["output"] not in _MOVED_BY_A_DRAIN)
    staying = dict.fromkeys((service_name(row), _obstacle(row)) for row in rows)
    return [{"service": service, "obstacle": obstacle} for service, obstacle in staying]


def _obstacle(row: ImpactItem) -> str | None:
    if row["output"] == "slices":  # There may be no Service, so its selector is no remedy.
        return "Replicator supplies only their remote endpoints"
    is_stranded = row["effect"] in {"stranded", "lost"}
    return row.get("cause", "no other cluster takes their traffic" if is_stranded else None)


def own_client_notes(rows: Sequence[OwnClients] | None, cluster: str) -> Iterator[str]:
    """Yield one line for each step. ``rows`` is None if the cluster could not be asked."""
    if rows is None:
        yield f"a drain leaves {cluster}'s own clients there, and {cluster} could not name them"
        return
    services: dict[str | None, list[str]] = {}
    for row in rows:
        services.setdefault(row["obstacle"], []).append(row["service"])
    for obstacle, names in services.items():
        step = _STEPS.get(obstacle, f"--evacuate would not move them either: {obstacle}")
        yield f"the local clients of {listed(names)} stay on {cluster}; {step}"
