"""A Hypothesis state machine that tests the convergence of any CRDT.

Hypothesis chooses operations, exchanges, delayed and duplicate deliveries, partitions and heals. At
the end of a run the replicas exchange all state, and every law about runs must hold. A failing run
is shrunk and reported as a law violation. Callers can override the machine's Hypothesis settings.
"""

from __future__ import annotations

from functools import partial
from typing import TypeVar

from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, precondition, rule

from crdt.testing.arguments import Pools
from crdt.testing.catalogue import run_laws
from crdt.testing.check import Budget, LawBroken, prepared
from crdt.testing.laws import Contrast, RunLaw, ends_with_drain, guard
from crdt.testing.report import reported
from crdt.testing.schedule import (
    Deliver,
    Event,
    Heal,
    Pull,
    Schedule,
    Send,
    Split,
    Sync,
    operations,
    optional_events,
    pairs,
)
from crdt.testing.shrink import simplified
from crdt.testing.subject import Crdt

S = TypeVar("S")

_NUMBERS = st.integers(0, 7)
_SETTINGS = settings(
    deadline=None,
    phases=(Phase.explicit, Phase.reuse, Phase.generate),
    stateful_step_count=30,
    suppress_health_check=list(HealthCheck),
)
"""Disables Hypothesis's shrinking, which is slower and less thorough here than ``shorten``."""


class ConvergenceMachine(RuleBasedStateMachine):
    """Base class of the state machines that :func:`convergence_machine` creates."""

    replicas = 2

    def __init__(self) -> None:
        super().__init__()
        self.events: list[Event] = []

    def breach(self, schedule: Schedule) -> LawBroken | None:
        """Return the failure if ``schedule`` violates a law."""
        raise NotImplementedError

    def _pair(self, source: int, step: int) -> tuple[int, int]:
        """Map any two integers to two distinct replicas."""
        first = source % self.replicas
        return first, (first + 1 + step % (self.replicas - 1)) % self.replicas

    @rule(source=_NUMBERS, step=_NUMBERS)
    def sync(self, source: int, step: int) -> None:
        """Send a message and deliver it immediately."""
        self.events.append(Sync(*self._pair(source, step)))

    @rule(source=_NUMBERS, step=_NUMBERS)
    def send(self, source: int, step: int) -> None:
        """Send a message that may be delivered later."""
        self.events.append(Send(*self._pair(source, step)))

    @precondition(lambda self: any(isinstance(event, Send | Sync | Pull) for event in self.events))
    @rule(message=_NUMBERS)
    def deliver(self, message: int) -> None:
        """Deliver an earlier message, possibly as a duplicate."""
        self.events.append(Deliver(message))

    @rule(replica=_NUMBERS)
    def split(self, replica: int) -> None:
        """Partition one replica from the others."""
        self.events.append(Split(replica % self.replicas))

    @precondition(lambda self: any(isinstance(event, Split) for event in self.events))
    @rule()
    def heal(self) -> None:
        """End the partition."""
        self.events.append(Heal())

    def teardown(self) -> None:
        """Run the collected events and raise if they violate a law."""
        broken = self.breach(Schedule(self.replicas, tuple(self.events)))
        if broken is not None:
            raise broken


def _report(crdt: Crdt[S], law: RunLaw[S], schedule: Schedule, pools: Pools) -> LawBroken:
    judge = partial(guard, law.holds, crdt)
    shortest = simplified(crdt, schedule, judge, pools, drains=ends_with_drain(crdt, law))
    found = guard(law.holds, crdt, shortest) or Contrast(
        "this run", "failed", "its replay", "passed"
    )
    return LawBroken([reported(crdt, law, shortest, found)])


def convergence_machine(crdt: Crdt[S], replicas: int = 3) -> type[ConvergenceMachine]:
    """Create a state machine with 2 to 8 ``replicas``; its ``TestCase`` runs under pytest.

    Raises ValueError if ``replicas`` is out of range or no operation changes the type's view.
    """
    checked = run_laws(crdt)
    pools, mistakes = prepared(crdt, checked, Budget(examples=1, replicas=replicas))
    any_event = st.one_of(operations(crdt, replicas), *optional_events(crdt, replicas))
    if crdt.delta is not None:
        any_event |= pairs(replicas).flatmap(
            lambda pair: st.builds(Pull, *map(st.just, pair), st.booleans())
        )

    # Cache each report: it is already minimal, but Hypothesis replays the failure.
    failures: dict[str, LawBroken] = {}

    class Machine(ConvergenceMachine):
        @rule(events=st.lists(any_event, min_size=1, max_size=3))
        def operate(self, events: list[Event]) -> None:
            self.events += events

        def breach(self, schedule: Schedule) -> LawBroken | None:
            if mistakes:
                return LawBroken(list(mistakes.values()))
            for law in checked:
                if guard(law.holds, crdt, schedule) is not None:
                    if law.name not in failures:
                        failures[law.name] = _report(crdt, law, schedule, pools)
                    return failures[law.name]
            return None

    Machine.replicas = replicas
    Machine.TestCase.settings = _SETTINGS
    Machine.__qualname__ = Machine.__name__ = f"Convergence[{crdt.name}]"
    return Machine
