"""Notices that a Service which selects a primary has interchangeable pods instead. No I/O.

Such a service must not turn into a single writer while it loses its pods one by one, because its
clients would then not fail over from the last one.
"""

from dataclasses import dataclass
from math import inf

from replicator.failover.routing.succession import SETTLED_SECONDS


@dataclass(slots=True)
class SelectorCheck:
    """Whether the pods of one service have contradicted its selector in the last five minutes."""

    is_refuted: bool = False
    review_at: float = inf
    """When :attr:`is_refuted` changes unless the pods do."""

    def note(self, now: float, *, has_several_pods: bool, is_proof: bool) -> None:
        """Follow whether several pods serve together.

        A switchover can look like that for a moment, so it must last unless it ``is_proof``.
        """
        if has_several_pods != self.is_refuted:
            self.review_at = min(self.review_at, now + SETTLED_SECONDS)
            if now < self.review_at and not (has_several_pods and is_proof):
                return
        self.is_refuted = has_several_pods
        self.review_at = inf
