"""What ``impact`` and the decisions say about the members of databases."""

from typing import TYPE_CHECKING

from replicator.cli.console.suggestions import service_name
from replicator.units import listed, plural

if TYPE_CHECKING:
    from replicator.cli.results import ImpactItem, ImpactResult


def lost_name_notes(rows: list[ImpactItem], cluster: str) -> list[str]:
    """Name the services of ``rows`` whose members in ``cluster`` lose their DNS names."""
    if not (services := sorted({service_name(row) for row in rows})):
        return []
    members = f"the members of {', '.join(services)} in {cluster}"
    effect = "lose their DNS names, so their peers cannot reconnect to them"
    return [f"{members} {effect}; remove them from their database first"]


def with_members(rows: list[ImpactItem]) -> list[ImpactItem]:
    """Return the rows of the services that have members in the cluster in question."""
    return [row for row in rows if row.get("members")]


def losing_names(prediction: ImpactResult) -> list[ImpactItem]:
    """Return the rows of a prediction whose members lose their DNS names."""
    return [row for row in prediction["items"] if row.get("members_lose_names")]


def answering_members(row: ImpactItem) -> str:
    """Say how many members outlast an outage; empty for any other row."""
    if "named_members" not in row:
        return ""
    return f"{row['answering_members']} of {plural(row['named_members'], 'member')} would answer"


def majority_notes(rows: list[ImpactItem]) -> list[str]:
    """Name the services that would keep at most half of their members.

    Caches and shards need no majority, so this does not change the exit status.
    """
    counted = (row for row in rows if "named_members" in row)
    halved = (row for row in counted if 2 * row["answering_members"] <= row["named_members"])
    if not (services := listed(sorted(set(map(service_name, halved))))):
        return []
    return [f"at most half of the members of {services} would answer, too few for a majority"]
