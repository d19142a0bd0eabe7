"""Gives typed access to the status document of an agent.

Nothing is validated: a malformed document raises where it is read. A standby omits some sections.
Diagnosis imports the types only for type checking, which keeps the CLI's start-up short.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, cast

if TYPE_CHECKING:
    from replicator.formats.errors import ErrorText
    from replicator.formats.routing import RoutingStatus
    from replicator.formats.status import Status

    class FindingRow(ErrorText):
        """A finding as an agent sends it."""

        exit_status: int
        about: str | None
        key: str

    class StatusResponse(Status):
        """A status with the findings that its agent has derived."""

        findings: list[FindingRow]


def as_status(document: Mapping[str, Any]) -> StatusResponse:
    """Declare that a decoded JSON object is a response of ``/v1/status``."""
    return cast("StatusResponse", document)


def routing_of(status: Status) -> RoutingStatus:
    """Return a status document's ``routing`` section; empty if the agent sent none."""
    return status.get("routing") or cast("RoutingStatus", {})


def has_source_directory(status: Status) -> bool:
    """Whether the agent of a status document reads a directory, and so has no Kubernetes."""
    source = status.get("source")
    return bool(source and source.get("kind") == "directory")
