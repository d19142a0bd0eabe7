"""Limits the number of decisions, without letting routine ones crowd out an emergency.

A decision that has ended is kept, because it supersedes what an absent cluster may still hold.
Each class of topics therefore has its own limit.
"""

from collections import Counter
from collections.abc import Container
from typing import NamedTuple

from clusters.runtime.problem import Problem
from replicator.errors import CheckFailedError
from replicator.gossip.origins.decisions import (
    DECISION_LIMIT,
    STALE,
    WEIGHT,
    Decision,
    Table,
    Topic,
)
from replicator.gossip.replication.decision_reports import DAY_NS

SERVICE_LIMIT = 900
_WARNING_MARGIN = 100
_FREE_SLOTS = (
    "to free slots, repeat the decisions that must stay as a new operator "
    "(`replicator pki issue DIR --ca CA --operator NAME`), then add the operator of the old ones "
    "to tls.refused in every cluster, as operator/NAME"
)


class _TopicClass(NamedTuple):
    name: str
    limit: int


_CLUSTER_WIDE = _TopicClass("cluster-wide decisions", DECISION_LIMIT)
_SERVICE_DRAINS = _TopicClass("per-service drains", SERVICE_LIMIT)
_SERVICE_SETTINGS = _TopicClass("per-service weights and stale policies", SERVICE_LIMIT)


def _class_of(topic: Topic) -> _TopicClass:
    kind, subject = topic
    if not subject.service:
        return _CLUSTER_WIDE
    return _SERVICE_SETTINGS if kind in {WEIGHT, STALE} else _SERVICE_DRAINS


def check_room(table: Table, topic: Topic) -> None:
    """Raise :class:`CheckFailedError` (``too_many_decisions``) if a new topic's class is full."""
    wanted = _class_of(topic)
    if sum(_class_of(known) is wanted for known in table) >= wanted.limit:
        message = f"the limit of {wanted.limit} {wanted.name} has been reached"
        raise CheckFailedError(message, cure=_FREE_SLOTS, code="too_many_decisions")


def limit_problems(table: Table) -> list[Problem]:
    """Warn of each class that is full or nearly so."""
    return [
        Problem(
            "decisions_near_limit",
            f"{count} {name} are stored, including those that have ended; "
            f"at {limit}, new ones are refused",
            _FREE_SLOTS,
        )
        for (name, limit), count in sorted(Counter(map(_class_of, table)).items())
        if count >= limit - _WARNING_MARGIN
    ]


def to_publish(table: Table, contested: Container[Topic], wall_ns: int) -> list[Decision]:
    """Return the decisions that peers need most, up to the number that they read.

    ``contested`` has the topics for which some cluster still publishes a superseded decision.
    """

    def priority(decision: Decision) -> tuple[bool, bool, int, Topic]:
        # A Service's default weight or stale policy still overrides a wider one.
        applies = decision.has_effect or decision.kind in {WEIGHT, STALE}
        is_recent = wall_ns - decision.at < DAY_NS
        is_current = decision.holds(wall_ns) and (applies or is_recent)
        is_needed = is_current or decision.topic in contested
        return bool(decision.subject.service), not is_needed, -decision.at, decision.topic

    if len(table) <= DECISION_LIMIT:
        return list(table.values())
    return sorted(table.values(), key=priority)[:DECISION_LIMIT]
