"""Log entries, errors and status problems about operator decisions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from clusters.problem import Problem
from replicator.errors import ProtocolError, RefusedError
from replicator.origins.decisions import MEMBER, Decision, Topic
from replicator.protocol.signatures import UnknownIssuerError
from replicator.replication.effects import Notice
from replicator.units import plural

DAY_NS = 86400 * 10**9
REISSUE = (
    "issue a certificate from this clusterset's CA with "
    "`replicator pki issue DIR --ca CA --operator NAME`"
)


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
