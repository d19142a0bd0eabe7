"""Unsigned decisions (drains, weights, stale policies, forgotten clusters) of release 0.1.

Any member could write these, so they are never replicated or accepted from a peer. An agent reads
them once from its own state directory and applies each until an operator signs a decision on the
same topic.
"""

from collections.abc import Iterable
from dataclasses import replace

from clusters.runtime.problem import Problem
from crdt import Entry, pack
from crdt.entries import ADD
from replicator.gossip.origins import decisions as d
from replicator.gossip.origins.schema import unpack

UNSIGNED = "decisions/unsigned/1"
"""The journal key under which the decisions are stored."""
KIND_NAMES = {4: "policy", 5: "member"}
_REASON = "unsigned, applies on this agent only"


def _read(element: bytes, stamp: int, value: bytes) -> d.Decision | None:
    match unpack(element), unpack(value):
        case [4, _, str(kind), str(cluster), str(namespace), str(name)], [
            int(order),
            str(by),
            setting,
            *_,
        ] if kind != d.MEMBER:
            subject = d.Subject(cluster, namespace, name)
        case [5, _, str(cluster)], [verb, int(order), _, str(by), *_]:
            kind = d.MEMBER
            subject = d.Subject(cluster)
            setting = d.FORGOTTEN if verb == "forget" else d.ADMITTED
        case _:
            return None
    valid = d.is_valid(kind, subject, setting)
    return d.Decision(kind, subject, setting, order, by, stamp) if valid else None


def _matters(decision: d.Decision) -> bool:
    """A Service's weight or stale policy overrides the general one even at its default value."""
    return decision.has_effect or (decision.kind != d.DRAIN and bool(decision.subject.service))


def extract(entries: Iterable[Entry]) -> list[d.Decision]:
    """Return the decisions in force in 0.1 entries: per topic, the highest (order, author)."""
    cells = (entry for entry in entries if entry[2] == ADD and entry[0][1] in KIND_NAMES)
    readable = filter(None, (_read(element, stamp, value) for element, stamp, _, value in cells))
    ranked = sorted(
        readable,
        key=lambda decision: (decision.order, decision.by, pack(decision.setting), -decision.at),
    )
    return list(filter(_matters, {decision.topic: decision for decision in ranked}.values()))


def dump(decisions: Iterable[d.Decision]) -> bytes:
    """Serialize decisions for the journal."""
    return pack(
        [
            [
                decision.kind,
                decision.subject,
                decision.setting,
                decision.order,
                decision.by,
                decision.at,
            ]
            for decision in decisions
        ]
    )


def load(data: bytes) -> d.Table:
    """Read the output of :func:`dump`."""
    decisions = (
        d.Decision(kind, d.Subject(*subject), *rest) for kind, subject, *rest in unpack(data)
    )
    return {decision.topic: replace(decision, reason=_REASON) for decision in decisions}


def _command(decision: d.Decision) -> str:
    cluster = decision.subject.cluster
    key = decision.subject.key
    command = {
        d.MEMBER: f"forget {cluster}",
        d.DRAIN: f"drain {cluster}" + " --last" * (decision.setting == d.DRAINED_LAST),
        d.WEIGHT: f"weight {cluster} {decision.setting}",
        d.STALE: f"stale {decision.setting}",
    }[decision.kind]
    return command if key is None else f"{command} --service {key}"


def problems(unsigned: d.Table) -> list[Problem]:
    """Ask the operator to sign each decision."""
    return [
        Problem(
            "unsigned_decision",
            f"`{command}` from an earlier release is unsigned: "
            "this agent applies it but does not replicate it",
            f"sign it with `replicator {command} --operator DIR`; "
            "`replicator pki issue DIR --ca CA --operator NAME` creates the certificate",
        )
        for command in sorted(map(_command, unsigned.values()))
    ]
