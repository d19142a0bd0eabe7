"""The JSON of operator decisions and of released withdrawals."""

from typing import TypedDict

from replicator.formats.status import Withdrawn


class SignedDecision(TypedDict):
    """A signed operator decision. Null means all clusters, all services or no expiry."""

    kind: str
    cluster: str | None
    service: str | None
    setting: str | int
    order: str
    epoch: str
    by: str
    at: str
    reason: str
    until: str | None
    signature: str
    chain: list[str]


class DecisionRow(SignedDecision):
    """A decision and whether it currently applies."""

    holds: bool
    in_force: bool
    evacuated: bool
    ends: str | None


class FormerDecision(DecisionRow):
    """A decision; ``replaced`` if a later one won, or if it ``lapsed`` with its certificate."""

    replaced: bool
    lapsed: bool


class TakenDecision(DecisionRow):
    """An accepted decision, its effect, and the clusters that confirmed it (``told``)."""

    about: str
    notes: list[str]
    told: list[str]
    untold: list[str]
    late: list[str]
    durable: bool
    checkpoint_error: str | None


class ReleaseOrder(TypedDict):
    """Selects deferred withdrawals to release. Null means all clusters or all services."""

    cluster: str | None
    service: str | None


class Released(TypedDict):
    """The deferred withdrawals that were released."""

    released: list[Withdrawn]
