"""The JSON that ``drain``, ``impact``, ``explain`` and ``doctor`` print.

These commands add keys to the agents' responses, and scripts rely on them. Commands import
this module only for type checking, which keeps their start-up short.
"""

from typing import NotRequired, TypedDict

from replicator.formats import Json
from replicator.formats.connections import FormerRoute, OpenConnections, Uncounted
from replicator.formats.decisions import TakenDecision
from replicator.formats.errors import ErrorText
from replicator.formats.explain import Explanation
from replicator.formats.explain_probe import ProbeReport
from replicator.formats.impact import ImpactRow
from replicator.formats.routing import ServiceSample
from replicator.reports.diagnosis.coverage import Coverage, Unchecked
from replicator.reports.diagnosis.policies.report import PolicyKeys


class CountedConnections(TypedDict):
    """A cluster's response to ``/v1/connections``, or in ``uncounted`` why there is no count.

    ``node_agents`` is null if the cluster's agent did not answer.
    """

    node_agents: bool | None
    age_seconds: float | None
    items: list[OpenConnections]
    uncounted: list[Uncounted]
    source_directory: NotRequired[bool]
    counts_direct: NotRequired[bool]
    excluded_nodes: NotRequired[ServiceSample]
    former_routes: NotRequired[list[FormerRoute]]


class LeftBehind(TypedDict):
    """Open connections of the clients in one cluster, to a cluster that their route has left.

    If nothing counts them, ``connections`` is null, and some may remain from before ``until``.
    ``stay`` says why they stay open, and is null if node agents will close them.
    """

    service: str
    clients_in: str
    cluster: str
    connections: int | None
    until: str | None
    stay: str | None


class ImpactItem(ImpactRow):
    """The effect on a service's clients in one cluster."""

    clients_in: str


class Unmoved(TypedDict):
    """A service whose clients in one cluster stay where they are."""

    service: str
    clients_in: str
    effect: str
    cause: str


class OwnClients(TypedDict):
    """A service whose clients in the drained cluster stay there, because it is not evacuated.

    ``obstacle`` says why an evacuation would leave them too, and is null if it would move them.
    """

    service: str
    obstacle: str | None


class ImpactResult(Coverage, PolicyKeys):
    """The output of ``impact`` and ``drain --dry-run``.

    ``no_automatic_failover`` are the clusters whose probes would not detect the outage.
    """

    cluster: str
    scenario: str
    items: list[ImpactItem]
    lost: list[str]
    unmoved: list[Unmoved]
    checked: list[str]
    no_automatic_failover: list[str]
    own_clients: NotRequired[list[OwnClients] | None]
    """Only for a plain drain; null if the drained cluster could not be asked."""
    left_behind: NotRequired[list[LeftBehind]]


class WaitKeys(TypedDict, total=False):
    """The keys that ``drain --wait`` adds.

    The ``confirmed`` clusters have written the drain. ``timed_out`` means that some of the
    ``unconfirmed`` ones were still awaited, of which the ``unfinished`` ones have answered.
    ``reached_nobody`` means that there are clusters besides the queried and the drained one, and
    that none of them has received the drain.
    """

    confirmed: list[str]
    unconfirmed: list[Unchecked]
    unfinished: list[str]
    timed_out: bool
    reached_nobody: bool
    connections: dict[str, CountedConnections]


class DecisionResult(TakenDecision, WaitKeys, total=False):
    """The output of a decision. ``drain`` and ``weight`` add which clients move.

    An evacuation also lists the services whose local clients stay, in ``immovable``.
    """

    unmoved: list[Unmoved]
    unchecked: list[Unchecked]
    checked: list[str]
    immovable: list[str]
    own_clients: list[OwnClients] | None


class FailedOptIn(ErrorText):
    """A ServiceExport or annotation in ``cluster`` that has no effect."""

    cluster: str


class ExplainResult(Explanation, PolicyKeys, total=False):
    """The output of ``explain``. Its ``failed_opt_ins`` are :class:`FailedOptIn` rows.

    ``complete`` and ``unchecked`` are absent if an internal error left the service ``unexplained``.
    """

    complete: bool
    unchecked: list[Unchecked]
    connections: CountedConnections
    probe: ProbeReport


class DoctorItem(ErrorText):
    """A finding or notice. ``cluster`` is the first of the clusters that report it."""

    cluster: str
    seen_in: list[str]
    exit_status: int


class DoctorResult(Coverage, PolicyKeys):
    """The output of ``doctor``. A cause has the fields of :class:`~.diagnosis.entries.Entry`."""

    causes: list[Json]
    items: list[DoctorItem]
    notices: list[DoctorItem]
