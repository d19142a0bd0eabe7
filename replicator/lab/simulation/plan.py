"""A plan is the complete input of a run, generated from a seed or loaded from JSON.

The same plan gives the same run, byte for byte. Steps are self-contained, and each link and region
has its own random stream, so removing a step does not alter the others. Shrinking and replay depend
on this.
"""

import json
import random
from collections.abc import Collection, Iterable, Sequence
from dataclasses import asdict, dataclass, fields, replace
from typing import Any, NamedTuple

from replicator.errors import InputError
from replicator.gossip.replication.loop import TICK_SECONDS

CHANGE = "change"
"""``region`` publishes service ``other``. The bits of ``amount`` encode endpoints and readiness."""
FAULTS = {
    "break": "the links of a pair break; both ends see it, or only one does (amount 1, 2)",
    "partition": "a pair is partitioned; frames are stalled, or lost with amount 1",
    "oneway": "a partition in one direction",
    "slow": "a pair is limited to amount bytes per second",
    "dial": "a second link between a pair that may have one already",
    "clock": "a wall clock jumps by amount nanoseconds",
    "drift": "a wall clock runs fast by amount parts per million",
    "crash": "an agent is killed; amount per mille of its unsynced remote commits survive",
    "stop": "an agent is stopped cleanly and started again",
    "disk": "an agent is killed and its disk is lost",
    "twin": "a second agent of the cluster runs for a while from a copy of the disk",
    "floor": "tombstones are collected up to amount nanoseconds before the head",
    "bulk": "a service gets amount endpoints at once",
    "forget": "an operator forgets a cluster, which may be live or the agent's own",
    "admit": "an operator readmits a forgotten cluster",
    "rot": "a bit flips in an agent's stored copy of another cluster, and the agent restarts",
    "traffic": "an operator drains another cluster or sets its weight",
    "version": "an agent restarts on another minor version: 0 older, 1 current, 2 newer",
}
"""The kinds of fault, with descriptions."""
KINDS = (CHANGE, *FAULTS)
SERVICES = ("cart", "pay", "search")
ADDRESS_BITS = 6
READY_BIT = 1 << ADDRESS_BITS
SETTINGS = (
    ("drain", "drained"),
    ("drain", "drained-last"),
    ("drain", "undrained"),
    ("weight", 0),
    ("weight", 30),
    ("weight", 100),
)
"""The decisions that a traffic step's amount selects: cluster-wide, then for each service."""

_PAIRED = frozenset(
    ("break", "partition", "oneway", "slow", "dial", "forget", "admit", "traffic", "rot")
)
"""Faults that involve two regions."""
_BRIEF = frozenset(
    ("break", "clock", "drift", "floor", "bulk", "dial", "forget", "admit", "traffic", "rot")
)
"""Faults without a duration."""
_SECOND_NS = 1_000_000_000
_JUMPS = (-86400, -7200, -1800, -60, -1, 1, 60, 540, 7200, 86400)
_AMOUNTS = {
    "break": (0, 0, 1, 2),
    "partition": (0, 1),
    "oneway": (0, 1),
    "slow": (200, 2_000, 20_000),
    "drift": (-500, -50, 50, 500),
    "floor": (0, 0, _SECOND_NS, 5 * _SECOND_NS),
    "bulk": (0, 20, 100),
    "version": (0, 1, 2),
}
"""The possible amounts of each fault."""
_OLDER = 0.3
_STAYS = 0.5
_ITSELF = 0.2
_WEIGHTS = {"break": 6, "dial": 2, "oneway": 2, "partition": 2, "crash": 3, "floor": 3, "admit": 2}
"""The relative frequency of each fault; the default is 1."""


class Step(NamedTuple):
    """A change or fault. The meaning of the fields after ``region`` depends on the kind."""

    at: float
    """Seconds after the start."""
    kind: str
    region: str
    other: str = ""
    seconds: float = 0.0
    amount: int = 0

    def __str__(self) -> str:
        more = [self.other] if self.other else []
        more += [f"for {self.seconds:g} s"] if self.seconds else []
        more += [f"amount {self.amount}"] if self.amount else []
        return " ".join([f"{self.at:.3f} {self.kind} {self.region}", *more])


class Outage(NamedTuple):
    """A period in which a cluster's pods are unreachable. Links between agents are unaffected."""

    at: float
    cluster: str
    seconds: float


@dataclass(frozen=True, slots=True)
class Routing:
    """The region whose routing is checked, its service policy, and its data-path faults."""

    region: str
    affinity: str = "none"
    min_ready: int = 1
    failover: str = "all"
    outages: tuple[Outage, ...] = ()


@dataclass(frozen=True, slots=True)
class Plan:
    """The complete input of a run."""

    seed: int
    regions: tuple[str, ...]
    seconds: float
    """The time at which all faults are repaired and the replicas must begin to converge."""
    churn: float = 0.0
    """Background changes per second in each region."""
    services: int = 20
    """The number of services under churn, with ``endpoints`` endpoints each."""
    endpoints: int = 10
    tick: float = TICK_SECONDS
    """Seconds between an agent's timer ticks."""
    chunk: int = 128 * 1024
    """The approximate size of a transfer chunk in bytes."""
    delay: float = 0.08
    """The maximum one-way delay between two regions, in seconds."""
    jitter: float = 0.0
    """The maximum extra delay of a frame, in seconds."""
    newer: tuple[str, ...] = ()
    """Regions that start on a later minor version."""
    older: tuple[str, ...] = ()
    """Regions that start on an earlier minor version."""
    steps: tuple[Step, ...] = ()
    routing: Routing | None = None

    def without(self, regions: Collection[str]) -> Plan:
        """Return a copy without these regions and the steps that involve them."""
        kept = tuple(name for name in self.regions if name not in regions)
        steps = tuple(
            step for step in self.steps if step.region not in regions and step.other not in regions
        )
        newer = tuple(name for name in self.newer if name not in regions)
        older = tuple(name for name in self.older if name not in regions)
        routing = self.routing if self.routing and self.routing.region in kept else None
        return replace(self, regions=kept, steps=steps, newer=newer, older=older, routing=routing)

    def only(self, numbers: Iterable[int]) -> Plan:
        """Return a copy with only the steps at these zero-based positions."""
        wanted = sorted({number for number in numbers if 0 <= number < len(self.steps)})
        return replace(self, steps=tuple(self.steps[number] for number in wanted))

    def dump(self) -> str:
        """Serialize the plan as JSON."""
        return json.dumps(asdict(self), indent=1, sort_keys=True) + "\n"


def load(text: str) -> Plan:
    """Parse the output of :meth:`Plan.dump`, or raise :class:`InputError`."""
    try:
        given: dict[str, Any] = json.loads(text)
        known = {field.name for field in fields(Plan)}
        steps = tuple(Step(*step) for step in given.pop("steps"))
        given |= {name: tuple(given[name]) for name in ("regions", "newer")}
        given["older"] = tuple(given.get("older", ()))
        if routing := given.get("routing"):
            outages = tuple(Outage(*outage) for outage in routing.pop("outages", ()))
            given["routing"] = Routing(**routing, outages=outages)
            if routing["region"] not in given["regions"]:
                raise InputError("the plan's routing.region is not one of its regions")
        unknown = given.keys() - known
        if unknown or any(step.kind not in KINDS for step in steps):
            raise InputError("the plan has an unknown key or kind of step")
        return Plan(**given, steps=steps)
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        message = f"invalid simulation plan ({error})"
        raise InputError(message, cure="use a file written by simulate --save") from error


def numbers_of(text: str) -> list[int]:
    """Parse a list such as ``3,7,10-12``, or raise :class:`InputError`."""
    numbers: list[int] = []
    for part in filter(None, text.split(",")):
        first, dash, last = part.partition("-")
        try:
            numbers += range(int(first), int(last if dash else first) + 1)
        except ValueError as error:
            message = f"{part!r} is not a number or range"
            raise InputError(message, cure="write them as 3,7,10-12") from error
    return numbers


def list_of(numbers: Iterable[int]) -> str:
    """Format numbers as compact ranges for :func:`numbers_of`."""
    runs: list[list[int]] = []
    for number in sorted(set(numbers)):
        if runs and runs[-1][1] == number - 1:
            runs[-1][1] = number
        else:
            runs.append([number, number])
    return ",".join(f"{a}" if a == b else f"{a}-{b}" for a, b in runs)


@dataclass(frozen=True, slots=True)
class Shape:
    """The parameters of generated plans."""

    regions: int = 5
    seconds: float = 60.0
    steps: int | None = None
    """The number of changes and faults. None means ``churn`` plus a fault every few seconds."""
    churn: float = 10.0
    faults: tuple[str, ...] = tuple(FAULTS)


def names_of(regions: int) -> tuple[str, ...]:
    return tuple(f"r{number}" for number in range(1, regions + 1))


def faults_of(text: str) -> tuple[str, ...]:
    """Parse a list such as ``crash,oneway``, or raise :class:`InputError`."""
    if text in {"all", "none"}:
        return tuple(FAULTS) if text == "all" else ()
    names = tuple(filter(None, text.split(",")))
    for name in names:
        if name not in FAULTS:
            message = f"unknown fault {name!r}"
            raise InputError(message, cure=f"choose from all, none, {', '.join(FAULTS)}")
    return names


class _Generator:
    """Draws the random steps of one plan."""

    def __init__(self, seed: int, shape: Shape) -> None:
        self.rng = random.Random(f"plan/{seed}")  # noqa: S311 - a simulation
        self.shape = shape
        self.names = names_of(shape.regions)
        many = self.rng.randint(1, max(1, len(shape.faults)))
        self.faults = sorted(self.rng.sample(shape.faults, min(many, len(shape.faults))))

    def older(self, newer: list[str]) -> list[str]:
        """Choose regions that start on an older version, if the seed has version faults."""
        if "version" not in self.faults:
            return []
        return [name for name in self.names if name not in newer and self.rng.random() < _OLDER]

    def change(self, at: float) -> Step:
        rng = self.rng
        bits = rng.getrandbits(ADDRESS_BITS) & rng.getrandbits(ADDRESS_BITS)
        amount = bits | READY_BIT * (rng.random() < 0.8)  # noqa: PLR2004 - a share
        return Step(at, CHANGE, rng.choice(self.names), rng.choice(SERVICES), 0.0, amount)

    def fault(self, at: float, longest: float) -> Step:
        rng = self.rng
        weights = [_WEIGHTS.get(name, 1) for name in self.faults]
        kind = rng.choices(self.faults, weights)[0]
        region = rng.choice(self.names)
        others = [name for name in self.names if name != region]
        other = ""
        if kind in _PAIRED and others:
            other = rng.choice(others)
            if kind == "forget" and rng.random() < _ITSELF:
                other = region
        elif kind == "crash":
            other = rng.choice(["", "", "silent"])
        return Step(at, kind, region, other, self._seconds(kind, longest), self._amount(kind))

    def _seconds(self, kind: str, longest: float) -> float:
        if kind in _BRIEF or (kind == "version" and self.rng.random() < _STAYS):
            return 0.0
        short = self.rng.random() < 0.5  # noqa: PLR2004 - a share
        return round(self.rng.uniform(0.0, 1.0 if short else longest), 3)

    def _amount(self, kind: str) -> int:
        rng = self.rng
        match kind:
            case "clock":
                return rng.choice(_JUMPS) * _SECOND_NS + rng.randrange(_SECOND_NS)
            case "crash" | "disk":
                return rng.choice([0, 1000, rng.randrange(1000)])
            case "traffic" | "rot":
                return rng.randrange(len(SETTINGS) * (1 + len(SERVICES)))
            case _:
                return rng.choice(_AMOUNTS[kind]) if kind in _AMOUNTS else 0

    def short(self, steps: int) -> list[Step]:
        """Generate a fixed number of steps, about half of them faults."""
        times = sorted(round(self.rng.uniform(0.0, self.shape.seconds), 3) for _ in range(steps))
        share = self.rng.choice([0.3, 0.5, 0.8]) if self.faults else 1.0
        longest = self.shape.seconds
        return [
            self.change(at) if self.rng.random() < share else self.fault(at, longest)
            for at in times
        ]

    def long(self) -> list[Step]:
        """Generate faults at random times, five seconds apart on average."""
        steps: list[Step] = []
        at = self.rng.expovariate(0.2)
        while self.faults and at < self.shape.seconds:
            steps.append(self.fault(round(at, 3), 20.0))
            at += self.rng.expovariate(0.2)
        return steps


def _routing_of(seed: int, shape: Shape) -> Routing:
    """Draw from a separate random stream, so that a seed's replication steps are unaffected."""
    rng = random.Random(f"routing/{seed}")  # noqa: S311 - a simulation
    region, *others = rng.sample(names_of(shape.regions), shape.regions)
    outages = []
    for cluster in others[: rng.choice([1, 1, 2]) if shape.faults else 0]:
        at = rng.uniform(shape.seconds / 3, shape.seconds + 1)
        for _ in range(rng.choice([1, 1, 1, 3])):  # three in a row make a flapping path
            outages.append(Outage(round(at, 3), cluster, rng.choice([1.0, 3.0, 6.0])))
            at += outages[-1].seconds + 1.5
    listed = rng.choice(others or [region])
    failover = rng.choice(["all", "all", "nearest", listed, f"{listed},*"])
    return Routing(
        region, rng.choice(["none", "local"]), rng.choice([1, 3]), failover, tuple(outages)
    )


def make_plan(seed: int, shape: Shape) -> Plan:
    """Generate a seed's plan, identically on every machine.

    Each seed also selects the kinds and frequency of faults, the link delays and the chunk size, so
    that seeds explore different extremes instead of the same average case.
    """
    generator = _Generator(seed, shape)
    rng = generator.rng
    small = shape.steps is not None
    delay = rng.choice([0.002, 0.03, 0.2]) if small else 0.08
    jitter = rng.choice([0.0, 0.0, 0.02, 0.3]) if small else 0.005
    newer = [name for name in generator.names if rng.random() < 0.15]  # noqa: PLR2004 - a share
    older = generator.older(newer)
    chunk = rng.choice([200, 1000, 128 * 1024])
    steps: Sequence[Step] = (
        generator.long() if shape.steps is None else generator.short(shape.steps)
    )
    return Plan(
        seed=seed,
        regions=generator.names,
        seconds=shape.seconds,
        churn=0.0 if small else shape.churn,
        chunk=chunk,
        delay=delay,
        jitter=jitter,
        newer=tuple(newer),
        older=tuple(older),
        steps=tuple(steps),
        routing=_routing_of(seed, shape),
    )
