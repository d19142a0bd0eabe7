"""Runs a plan, reports the result, and shrinks failing plans."""

import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from itertools import combinations

from replicator.cli.console.garbage import collection_paused
from replicator.gossip.origins.decisions import ADMITTED, MEMBER, Subject
from replicator.lab.simulation.event_loop import Trace
from replicator.lab.simulation.faults import decide, finish_upgrade, perform
from replicator.lab.simulation.invariants import Violation
from replicator.lab.simulation.plan import FAULTS, Plan, Shape, list_of, make_plan
from replicator.lab.simulation.process import Process
from replicator.lab.simulation.routing import RoutingChecker
from replicator.lab.simulation.world import World

REST_SECONDS = 120.0
"""The limit in virtual seconds for convergence after all faults are repaired."""
_POLL_SECONDS = 0.5
MAX_RUNS = 400
"""The maximum number of runs spent on shrinking one plan."""


@dataclass(frozen=True, slots=True)
class Found:
    """A violation and its time."""

    rule: str
    """The property's ID: ``45`` for failure to converge, or ``error`` for an exception."""
    detail: str
    at: float
    """Virtual seconds."""


@dataclass(frozen=True, slots=True)
class SimulationReport:
    """The result of a run. It depends only on the plan."""

    plan: Plan
    found: Found | None
    rested_after: float | None
    """Virtual seconds from the repair to convergence."""
    simulated: float
    events: int
    checks: int
    frames: int
    bytes: int
    commits: int
    starts: int
    copies: float
    """Entries sent per entry committed."""
    digest: str
    """The hexadecimal digest of all final heads; empty after a violation."""
    notices: dict[str, int] = field(default_factory=dict)

    def document(self) -> dict[str, object]:
        violation = self.found
        return {
            "seed": self.plan.seed,
            "regions": list(self.plan.regions),
            "steps": len(self.plan.steps),
            "violation": None
            if violation is None
            else {"rule": violation.rule, "detail": violation.detail, "at": round(violation.at, 6)},
            "rested_after_seconds": self.rested_after,
            "simulated_seconds": round(self.simulated, 3),
            "events": self.events,
            "checks": self.checks,
            "frames": self.frames,
            "bytes": self.bytes,
            "commits": self.commits,
            "agent_starts": self.starts,
            "copies_per_receiver": self.copies,
            "digest": self.digest,
            "notices": dict(sorted(self.notices.items())),
        }


def rested(world: World) -> bool:
    """Whether all agents are running, serving, idle and in agreement.

    Two agents must agree on state and decisions unless one has forgotten the other.
    """
    processes = list(world.processes.values())
    if len(processes) < len(world.sites) or any(map(_busy, processes)):
        return False
    if not any(process.replica.decisions.all_forgotten() for process in processes):
        whole = all(len(process.replica.remotes) == len(world.sites) - 1 for process in processes)
        return whole and all(_agree(processes[0], process) for process in processes)
    pairs = combinations(processes, 2)
    return all(_agree(first, other) for first, other in pairs if _members(first, other))


def _busy(process: Process) -> bool:
    replica = process.replica
    return process.publishing or replica.own.dirty or not replica.announcements.relaying


def _members(first: Process, other: Process) -> bool:
    """Whether neither process has forgotten the other."""
    pair = (first, other), (other, first)
    return not any(a.replica.decisions.forgotten(b.cluster) for a, b in pair)


def _shown(process: Process) -> set[str]:
    """Return the clusters whose state is visible at a process, including its own.

    A corrupted copy is requested again. If all of its holders have forgotten the requester, only
    the cluster's name remains, which does not count.
    """
    return {
        process.cluster,
        *(origin for origin, remote in process.replica.remotes.items() if remote.known),
    }


def _agree(first: Process, other: Process) -> bool:
    """Whether two processes have the same visible state and decisions."""
    replicas = first.replica, other.replica
    return (
        _shown(first) == _shown(other)
        and replicas[0].announcements.digest() == replicas[1].announcements.digest()
        and replicas[0].decisions.table == replicas[1].decisions.table
    )


def _wait(world: World) -> None:
    """Run until convergence, then compare the replicas with the published state."""
    begun = world.now
    while not rested(world):
        if world.now - begun >= REST_SECONDS:
            who = {
                name: process.replica.announcements.digest().hex()[:8]
                for name, process in sorted(world.processes.items())
            }
            raise Violation("45", f"no convergence within {REST_SECONDS:g} s: {who}")
        world.run(world.now + _POLL_SECONDS)
    world.monitor.at_rest(world.processes)


def _converge(world: World) -> float:
    """Repair all faults and return the time to convergence.

    Forgotten clusters are then readmitted, and the whole clusterset must converge again.
    """
    world.mend()
    finish_upgrade(world)
    begun = world.now
    _wait(world)
    forgotten = [
        (process, cluster)
        for process in world.processes.values()
        for cluster in process.replica.decisions.all_forgotten()
        if cluster != process.cluster
    ]
    for process, cluster in forgotten:
        decide(world, process, (MEMBER, Subject(cluster)), ADMITTED)
    if forgotten:
        _wait(world)
    return world.now - begun


@collection_paused()  # It costs a tenth of a run, and a run creates few cycles.
def run(plan: Plan, trace: Trace | None = None) -> SimulationReport:
    """Run a plan to its end or first violation. ``trace`` receives every event."""
    world = World(plan, trace)
    for step in plan.steps:
        world.at(step.at, lambda step=step: perform(world, step))  # type: ignore[misc]  # mypy cannot infer the lambda
    failure = None
    rested_after = None
    try:
        routing = None if plan.routing is None else RoutingChecker(world, plan.routing)
        (routing or world).run(plan.seconds)
        rested_after = round(_converge(world), 3)
        if routing is not None:
            routing.finish()
    except Violation as violation:
        failure = Found(violation.rule, violation.detail, world.now)
    except Exception as error:  # noqa: BLE001 - any exception is a violation
        failure = Found("error", _where(error), world.now)
    world.say("found", failure)
    return _report(world, failure, rested_after)


def _where(error: Exception) -> str:
    """Format an exception and its innermost frames on one line."""
    frames = traceback.extract_tb(error.__traceback__)[-3:]
    places = [f"{frame.filename.rpartition('/')[2]}:{frame.lineno}" for frame in frames]
    return f"{type(error).__name__}: {error} ({' > '.join(places)})"


def _report(world: World, failure: Found | None, rested_after: float | None) -> SimulationReport:
    notices = sum((process.notices for process in world.running()), Counter[str]())
    entries = world.entries + sum(process.entries for process in world.running())
    digest = (
        "" if failure else next(iter(world.processes.values())).replica.announcements.digest().hex()
    )
    return SimulationReport(
        plan=world.plan,
        found=failure,
        rested_after=rested_after,
        simulated=world.now,
        events=world.events,
        checks=world.monitor.checks,
        frames=world.network.frames,
        bytes=world.network.bytes,
        commits=world.commits + sum(process.commits for process in world.running()),
        starts=world.starts,
        copies=round(world.monitor.entries_sent / entries, 3) if entries else 0.0,
        digest=digest,
        notices=dict(notices),
    )


@dataclass(frozen=True, slots=True)
class Cut:
    """Reductions to apply to a seed's plan."""

    only: tuple[int, ...] | None = None
    """The positions of the steps to keep; None keeps all."""
    without: tuple[str, ...] = ()
    """The regions to remove."""
    until: float | None = None
    """Overrides the time at which faults are repaired."""
    churn: float | None = None
    jitter: float | None = None
    same_version: bool = False
    """Whether all regions start on the current version."""

    def apply(self, plan: Plan) -> Plan:
        if self.only is not None:
            plan = plan.only(self.only)
        plan = plan.without(self.without)
        if self.until is not None:
            plan = replace(plan, seconds=self.until)
        if self.churn is not None:
            plan = replace(plan, churn=self.churn)
        if self.jitter is not None:
            plan = replace(plan, jitter=self.jitter)
        return replace(plan, newer=(), older=()) if self.same_version else plan


def command_of(seed: int, shape: Shape, cut: Cut) -> str:
    """Return the command line that replays a run."""
    words = ["replicator simulate", f"--seed {seed}", f"--regions {shape.regions}"]
    words.append(f"--seconds {shape.seconds:g}")
    if shape.steps is not None:
        words.append(f"--steps {shape.steps}")
    churn = shape.churn if cut.churn is None else cut.churn
    if shape.steps is None and churn != Shape().churn:
        words.append(f"--churn {churn:g}")
    if shape.faults != tuple(FAULTS):
        words.append(f"--faults {','.join(shape.faults) or 'none'}")
    if cut.only is not None:
        words.append(f"--only {list_of(cut.only) or 'none'}")
    if cut.without:
        words.append(f"--without {','.join(cut.without)}")
    if cut.until is not None:
        words.append(f"--until {cut.until:g}")
    if cut.jitter is not None:
        words.append(f"--jitter {cut.jitter:g}")
    if cut.same_version:
        words.append("--same-version")
    return " ".join(words)


class Shrinker:
    """Minimizes a failing plan while it still violates the same property.

    Cheap reductions come first (steps after the failure, churn, mixed versions, jitter, regions),
    followed by delta debugging of the steps. Steps are independent, so most reductions succeed.

    Source: Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input" (2002).
    """

    def __init__(
        self, plan: Plan, found: Found, runner: Callable[[Plan], SimulationReport] = run
    ) -> None:
        """``found`` is the violation that ``plan`` produced."""
        self._plan = plan
        self._rule = found.rule
        self._run = runner
        self.cut = Cut()
        self.found = found
        self.runs = 0

    def _try_cut(self, cut: Cut) -> bool:
        """Keep ``cut`` and return True if the plan still fails with it."""
        if self.runs >= MAX_RUNS:
            return False
        self.runs += 1
        failure = self._run(cut.apply(self._plan)).found
        if failure is None or failure.rule != self._rule:
            return False
        self.cut = cut
        self.found = failure
        return True

    def shrink(self) -> Cut:
        """Return the best reduction found. The result is deterministic."""
        self._end()
        if self._plan.churn > 0:
            self._try_cut(replace(self.cut, churn=0.0))
        if self._plan.newer or self._plan.older:
            self._try_cut(replace(self.cut, same_version=True))
        if self._plan.jitter:
            self._try_cut(replace(self.cut, jitter=0.0))
        for name in reversed(self._plan.regions):
            if len(self._plan.regions) - len(self.cut.without) > 2:  # noqa: PLR2004 - a pair
                self._try_cut(replace(self.cut, without=(*self.cut.without, name)))
        self._minimize()
        self._end()
        return self.cut

    def _numbers(self) -> tuple[int, ...]:
        """Return the positions of the remaining steps in the remaining regions."""
        left = range(len(self._plan.steps)) if self.cut.only is None else self.cut.only
        gone = set(self.cut.without)
        steps = self._plan.steps
        return tuple(
            number for number in left if not gone & {steps[number].region, steps[number].other}
        )

    def _end(self) -> None:
        """Remove the steps after the failure, then the idle time before the repair."""
        steps = self._plan.steps
        early = tuple(number for number in self._numbers() if steps[number].at <= self.found.at)
        if len(early) < len(self._numbers()):
            self._try_cut(replace(self.cut, only=early))
        last = max((steps[number].at for number in self._numbers()), default=0.0)
        for until in (round(last + 0.001, 3), round(last + 1.0, 3)):
            if until < self.cut.apply(self._plan).seconds and self._try_cut(
                replace(self.cut, until=until)
            ):
                return

    def _minimize(self) -> None:
        """Remove progressively smaller groups of steps until none can be removed."""
        parts = 2
        while numbers := self._numbers():
            parts = min(parts, len(numbers))
            if self._try_removing(numbers, parts):
                parts = max(2, parts - 1)
            elif parts == len(numbers):
                return
            else:
                parts *= 2

    def _try_removing(self, numbers: tuple[int, ...], parts: int) -> bool:
        return any(
            self._try_cut(replace(self.cut, only=rest)) for rest in _complements(numbers, parts)
        )


def _complements(numbers: tuple[int, ...], parts: int) -> Iterator[tuple[int, ...]]:
    """Split ``numbers`` into ``parts`` groups and yield the complement of each."""
    size = -(-len(numbers) // parts)
    for start in range(0, len(numbers), size):
        yield numbers[:start] + numbers[start + size :]


def shrunk(
    seed: int,
    shape: Shape,
    base: Cut,
    found: Found,
    runner: Callable[[Plan], SimulationReport] = run,
) -> tuple[Cut, Found]:
    """Shrink a seed's failing plan, starting from the reductions in ``base``."""
    plan = make_plan(seed, shape)
    numbers = base.only if base.only is not None else tuple(range(len(plan.steps)))
    shrinker = Shrinker(base.apply(plan), found, runner)
    cut = shrinker.shrink()
    kept = base.apply(plan).steps if cut.only is None else base.apply(plan).only(cut.only).steps
    left = tuple(number for number in numbers if plan.steps[number] in kept)
    return (
        replace(
            cut,
            only=left if cut.only is not None or base.only is not None else None,
            without=(*base.without, *cut.without),
            until=base.until if cut.until is None else cut.until,
            churn=base.churn if cut.churn is None else cut.churn,
            jitter=base.jitter if cut.jitter is None else cut.jitter,
            same_version=base.same_version or cut.same_version,
        ),
        shrinker.found,
    )
