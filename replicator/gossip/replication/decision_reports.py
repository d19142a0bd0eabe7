"""Log entries, errors and status problems about operator decisions."""

from collections import Counter
from collections.abc import Iterable, Mapping

from clusters.runtime.problem import Problem
from replicator.errors import CheckFailedError, ProtocolError, RefusedError
from replicator.gossip.origins.decisions import MEMBER, Decision, Topic
from replicator.gossip.protocol.signatures import UnknownIssuerError
from replicator.gossip.replication.effects import Notice
from replicator.units import plural, spoken

DAY_NS = 86400 * 10**9
REISSUE = (
    "issue a certificate from this clusterset's CA with "
    "`replicator pki issue DIR --ca CA --operator NAME`"
)
_TOLERATED_SKEW_SECONDS = 60
"""Far longer than a command takes to submit what it has signed."""


def _skew(decision: Decision, wall_ns: int) -> str:
    """Describe the operator's clock if a new decision shows that it differs from the agent's."""
    seconds = (decision.at - wall_ns) / 1e9
    if abs(seconds) <= _TOLERATED_SKEW_SECONDS:
        return ""
    direction = "ahead of" if seconds > 0 else "behind"
    return f"your clock is {spoken(abs(seconds))} {direction} the agent's"


def check_not_ended(decision: Decision, wall_ns: int) -> None:
    """Raise :class:`CheckFailedError` (``clock_off``) if a new decision would never apply."""
    if decision.holds(wall_ns) or decision.only_undoes:
        return
    why = _skew(decision, wall_ns) or "its end has passed by the agent's clock"
    raise CheckFailedError(
        f"nothing was changed, because the decision has already ended: {why}",
        cure="correct the wrong clock, or lengthen or omit --for",
        code="clock_off",
    )


def clock_notes(decision: Decision, wall_ns: int, offsets_ns: Mapping[str, int]) -> list[str]:
    """Name the clocks that distort a new decision. ``offsets_ns`` are how far peers are ahead."""
    notes = []
    if skew := _skew(decision, wall_ns):
        notes.append(
            f"{skew}; correct the wrong one, because yours sets the end of --for, and orders "
            "decisions across a partition"
        )
    for cluster, offset in sorted(offsets_ns.items()):
        if not (decision.holds(wall_ns + offset) or decision.only_undoes):
            notes.append(
                f"it has no effect in {cluster}, whose clock is {spoken(offset / 1e9)} ahead; "
                "correct that clock, or omit --for"
            )
    return notes


def signature_refusal(decision: Decision, error: ProtocolError) -> RefusedError:
    """Build the error for a submitted decision whose signature failed verification."""
    message = f"the decision has no valid operator signature: {error.message}"
    if isinstance(error, UnknownIssuerError):
        message = (
            f"the certificate of operator {decision.by} is from another clusterset or CA: "
            "its issuer is not in the agent's trust bundle"
        )
    return RefusedError(message, cure=REISSUE, code="not_an_operator")


def expiry_problems(expiring: Iterable[tuple[str, int]], wall_ns: int) -> list[Problem]:
    """Warn once per certificate; ``expiring`` has each decision's operator and expiry time."""
    return [
        Problem(
            "decisions_end",
            f"decisions by {by} ({number} in force) expire with that operator's "
            f"certificate in {plural((end - wall_ns) // DAY_NS, 'day')}: see replicator history",
            "repeat the decisions with a new certificate from "
            "`replicator pki issue DIR --ca CA --operator NAME`; "
            "if the CA expires too, replace it first",
        )
        for (by, end), number in sorted(Counter(expiring).items())
    ]


def notice(topic: Topic, decision: Decision | None) -> Notice:
    """Return the log entry for a new decision, or for the end of one if it is None."""
    kind, subject = topic
    fields: dict[str, object] = {"kind": kind, **subject._asdict()}
    if decision is None:
        return Notice("decision_ended", fields, serious=kind == MEMBER)
    fields |= {"setting": decision.setting, "by": decision.by, "order": decision.order}
    event = f"cluster_{decision.setting}" if kind == MEMBER else "traffic_decided"
    return Notice(event, fields | {"reason": decision.reason}, serious=kind == MEMBER)
