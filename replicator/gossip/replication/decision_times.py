"""Tells a decision that has really ended from one that only a wrong clock has ended. No I/O.

Decisions and certificates end by the wall clock, which can jump. The monotonic clock confirms an
end: a decision for an hour is over once the agent has known it for an hour. Only a confirmed end is
final. A decision whose certificate is out of date without that proof is *dormant*, and is evaluated
again when the clock changes.
"""

from collections.abc import Iterable, Mapping
from math import inf
from typing import NamedTuple

from crdt import pack
from replicator.gossip.origins.decisions import Decision, Table
from replicator.gossip.origins.schema import unpack
from replicator.gossip.protocol.signatures import ALWAYS, NEVER, Span

ENDED = "decisions/ended"
"""Journal key of the confirmed ends."""
DORMANT_SECONDS = 86400.0
"""How long a decision is kept after an expiry of its certificate that is not confirmed."""


class _End(NamedTuple):
    """A time at which one decision or its certificate expires."""

    kind: str
    cluster: str
    namespace: str
    service: str
    order: int
    at_ns: int

    @classmethod
    def of(cls, decision: Decision, at_ns: int) -> _End:
        return cls(decision.kind, *decision.subject, decision.order, at_ns)


class DecisionTimes:
    """The confirmed ends and the dormant decisions of one replica."""

    def __init__(self) -> None:
        self.dormant: dict[Decision, Span] = {}
        """The decisions that would win if their certificates were in date."""
        self._spans: Mapping[Decision, Span] = {}
        self._is_tracked = True
        self._ended: set[_End] = set()
        self._deadlines: dict[_End, float] = {}
        """The monotonic time from which each pending end is credible."""
        self._dormant_until: dict[Decision, float] = {}
        self._review_at = inf

    def recall(self, stored: bytes) -> None:
        """Restore the confirmed ends from the journal."""
        self._ended = {_End(*fields) for fields in unpack(stored)}

    def dump(self) -> bytes:
        """Return the confirmed ends for the journal."""
        return pack([list(end) for end in sorted(self._ended)])

    def has_ended(self, decision: Decision, at_ns: int) -> bool:
        """Return whether ``at_ns``, an expiry of the decision or its certificate, is confirmed."""
        return bool(self._ended) and _End.of(decision, at_ns) in self._ended

    def follow(
        self, spans: Mapping[Decision, Span], kept: Iterable[Decision], table: Table
    ) -> None:
        """Note an evaluation: all known decisions, those that this agent keeps, and the winners."""
        self._spans = spans
        self._is_tracked = False
        self.dormant = {}
        for decision in kept:
            winner = table.get(decision.topic)
            span = spans[decision]
            would_win = winner is None or winner.order < decision.order
            if would_win and span != NEVER and not self.has_ended(decision, span.end):
                self.dormant[decision] = span

    def confirm(self, now: float, wall_ns: int) -> bool:
        """Confirm the ends that both clocks have reached. Return whether there are new ones."""
        if not self._is_tracked:
            self._track(now, wall_ns)
        if now < self._review_at:
            return False
        confirmed = {
            end
            for end, deadline in self._deadlines.items()
            if now >= deadline and wall_ns >= end.at_ns
        }
        if confirmed:
            self._ended = (self._ended & self._ends()) | confirmed
        self.dormant = {
            decision: span
            for decision, span in self.dormant.items()
            if now < self._dormant_until.get(decision, inf)
            if not self.has_ended(decision, span.end)
        }
        self._track(now, wall_ns)
        return bool(confirmed)

    def _ends(self) -> set[_End]:
        return {
            _End.of(decision, at_ns)
            for decision, span in self._spans.items()
            for at_ns in (decision.until, span.end)
        }

    def _track(self, now: float, wall_ns: int) -> None:
        """Give each new end its deadline, and forget those of decisions that are gone."""
        known = self._deadlines
        self._deadlines = {}
        for decision, span in self._spans.items():
            if decision.until:
                end = _End.of(decision, decision.until)
                self._deadlines[end] = known.get(end, now + (decision.until - decision.at) / 1e9)
            expiry = _End.of(decision, span.end)
            if expiry in known:
                self._deadlines[expiry] = known[expiry]
            elif span.holds(wall_ns) and span.end < ALWAYS.end:
                self._deadlines[expiry] = now + (span.end - wall_ns) / 1e9
        for end in self._ended:
            self._deadlines.pop(end, None)
        self._dormant_until = {
            decision: self._dormant_until.get(decision, now + DORMANT_SECONDS)
            for decision, span in self.dormant.items()
            if wall_ns >= span.end
        }
        self._review_at = min((inf, *self._deadlines.values(), *self._dormant_until.values()))
        self._is_tracked = True
