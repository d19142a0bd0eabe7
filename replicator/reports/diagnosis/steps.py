"""The reasons why a service's clients have no endpoint, as ``trace`` reports them.

The CLI reads and completes them without loading the routing model.
"""

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import NamedTuple

from clusters.runtime.fairness import names_in_turns
from replicator.formats.traces import TraceRow
from replicator.units import listed


class Step(StrEnum):
    """The reasons why a service's clients cannot use its pods, in the order they are checked."""

    NOT_OPTED_IN = "not_opted_in"
    NOT_IMPORTED = "not_imported"
    """A setting of the agent or of the Service keeps all remote endpoints out."""
    NOT_EXPORTED = "not_exported"
    NOT_HEARD = "not_heard"
    NOT_ACCEPTED = "not_accepted"
    ADDRESSES = "addresses"
    FAMILY = "family"
    PORTS = "ports"
    FAILOVER_LIST = "failover_list"
    NOT_WRITER = "not_writer"
    DRAINED = "drained"
    NOT_WRITTEN = "not_written"
    NO_BACKEND = "no_backend"
    NO_PODS = "no_pods"
    NOT_READY = "not_ready"
    UNREACHABLE = "unreachable"
    REFUSED = "refused"


class Trace(NamedTuple):
    """Why a service's clients cannot reach its pods: the first failing check, and the fix.

    :class:`~replicator.formats.traces.TraceRow` describes the fields.
    """

    step: str
    clusters: tuple[str, ...]
    message: str
    cure: str
    fault: bool = True
    clients: str = ""
    not_exporting: tuple[str, ...] = ()
    details: tuple[str, ...] = ()
    unready: bool = False

    @property
    def fails_check(self) -> bool:
        """Whether ``doctor`` fails. Unready pods are no ``fault``, because that would page."""
        return self.fault or self.unready

    @classmethod
    def of(cls, row: TraceRow) -> Trace:
        """Parse from a status document why a service has no endpoint.

        ``step`` stays a string, because a newer agent can name a check that this release lacks.
        """
        return cls(
            str(row["step"]),
            tuple(map(str, row["clusters"])),
            str(row["message"]),
            str(row["cure"]),
            bool(row["fault"]),
            str(row["clients"]),
            tuple(map(str, row["not_exporting"])),
            tuple(map(str, row["details"])),
            bool(row.get("unready")),
        )

    def row(self, services: Iterable[object]) -> TraceRow:
        """Return this cause as JSON for the status document, with the services that it affects."""
        return {
            "step": str(self.step),
            "clusters": list(self.clusters),
            "message": self.message,
            "cure": self.cure,
            "fault": self.fault,
            "clients": self.clients,
            "not_exporting": list(self.not_exporting),
            "details": list(self.details),
            "services": names_in_turns(services),
            "unready": self.unready,
        }

    def sentence(self, where: str = "") -> str:
        """Say which clients have no endpoint, and why. ``where`` names their clusters."""
        clients = f"clients of {self.clients}" if self.clients else "clients"
        place = f" in {where}" if where else ""
        kind = "working" if self.step in {Step.UNREACHABLE, Step.REFUSED} else "ready"
        return f"{clients}{place} have no {kind} endpoint because {self.message}"

    def prediction(self) -> str:
        """Say which clients would have no endpoint without the local pods, and why."""
        clients = f"clients of {self.clients}" if self.clients else "clients"
        return f"{clients} cannot fail over because {self.message}"


def not_exported(cluster: str, cure: object, cause: object = None) -> Trace | None:
    """Explain that ``cluster`` does not export a service; None if no fix (``cure``) is given.

    The default ``cause`` is that the Service has ready pods but is not exported.
    """
    if not cure:
        return None
    message = str(cause or f"the Service in {cluster} has ready pods but is not exported")
    return Trace(Step.NOT_EXPORTED, (cluster,), message, f"in {cluster}, {cure}", fault=False)


def with_export_cause(trace: Trace, answers: Mapping[str, Trace | None]) -> Trace:
    """Refine why a service has no endpoint, with other clusters' reasons for not exporting it.

    ``trace`` is the cause that the clients' agent gave. ``answers`` has the result of
    :func:`not_exported` for each cluster whose agent could tell. None there means that no such
    Service has ready pods, or that its namespace is excluded.
    """
    for cluster in trace.not_exporting:
        if answer := answers.get(cluster):
            blamed = answer._replace(
                fault=trace.fault, clients=trace.clients, unready=trace.unready
            )
            return blamed._replace(details=(trace.message,) if trace.clusters else ())
    details = list(trace.details)
    if names := joined(name for name in trace.not_exporting if name in answers):
        why = "no such Service has ready pods there, it opts out, or source.namespaces excludes it"
        details.append(f"not exported by {names}: {why}")
    if names := joined(name for name in trace.not_exporting if name not in answers):
        check = "if it runs there, check its annotation or ServiceExport, and source.namespaces"
        details.append(f"not exported by {names}, for a reason that is unknown here: {check}")
    return trace._replace(not_exporting=(), details=tuple(details))


def joined(names: Iterable[str]) -> str:
    """List the first distinct names in sorted order."""
    return listed(sorted(set(names)))
