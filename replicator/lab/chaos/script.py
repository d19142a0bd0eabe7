"""Parses and validates chaos scripts. No I/O."""

import shlex
from collections.abc import Container, Iterator, Sequence
from enum import StrEnum
from textwrap import shorten
from typing import Annotated, Self

from pydantic import Field, PrivateAttr, ValidationError

from clusters.folder.yaml_values import Place
from clusters.names import is_dns_label
from replicator.config.document import read_document
from replicator.config.loading import faults_of
from replicator.config.settings import Label, Section
from replicator.errors import ConfigError
from replicator.lab.chaos.ledger import MAX_REGIONS
from replicator.lab.harness.relay import REGIONS
from replicator.units import format_duration, seconds

_MIN_REGIONS = 2
_MAX_COMMAND_LENGTH = 40
"""The maximum length of a command within a fault's name."""


class Kind(StrEnum):
    """The kinds of fault."""

    CUT = "cut"
    ONE_WAY_CUT = "one-way-cut"
    DELAY = "delay"
    STUTTER = "stutter"
    WRONG_ADDRESS = "wrong-address"
    KILL = "kill"
    STOP = "stop"
    THROTTLE = "throttle"
    NO_MEMORY = "no-memory"
    DISK_FULL = "disk-full"
    STATE_LOST = "state-lost"
    CLOCK_STEP = "clock-step"
    CLOCK_DRIFT = "clock-drift"
    CERTIFICATE_ENDED = "certificate-ended"
    SECOND_WRITER = "second-writer"
    REGION_LOST = "region-lost"
    REGION_DARK = "region-dark"
    POD_NETWORK_CUT = "pod-network-cut"
    COMMAND = "command"

    @property
    def description(self) -> str:
        """A one-sentence description for reports and the manual."""
        return _DESCRIPTIONS[self]


_DESCRIPTIONS = {
    Kind.CUT: "The agent's links to all other regions, or only to `to`, silently drop all data.",
    Kind.ONE_WAY_CUT: "The agent's outbound data is dropped; inbound data still arrives.",
    Kind.DELAY: "The agent's links get an extra delay of `by` in each direction.",
    Kind.STUTTER: "The agent's links pause at random for `by`, as during TCP retransmission.",
    Kind.WRONG_ADDRESS: "Connections to the agent reach `to` instead, as after a DNS error.",
    Kind.KILL: "The agent is killed (SIGKILL) and restarted when the fault ends.",
    Kind.STOP: "The agent is paused (SIGSTOP) and resumed when the fault ends.",
    Kind.THROTTLE: "The agent runs for only 10% of the time.",
    Kind.NO_MEMORY: "The agent cannot allocate more memory.",
    Kind.DISK_FULL: "The agent's state files cannot grow.",
    Kind.STATE_LOST: "The agent is killed and later restarted with an empty state directory.",
    Kind.CLOCK_STEP: "The agent's clock is ahead by `by` until the fault ends.",
    Kind.CLOCK_DRIFT: "The agent's clock gains `by` per second until the fault ends.",
    Kind.CERTIFICATE_ENDED: "The certificate expires, and is renewed when the fault ends.",
    Kind.SECOND_WRITER: "A second agent runs with the region's name, certificate and source.",
    Kind.REGION_LOST: "The region fails permanently, and is forgotten when the fault ends.",
    Kind.REGION_DARK: "The region's agent and endpoints are unreachable until the fault ends.",
    Kind.POD_NETWORK_CUT: "The region's endpoints are unreachable; its agent stays connected.",
    Kind.COMMAND: "Your `break` command runs until the fault ends. Then `mend` always runs.",
}
_MAY_HAVE_TO = frozenset({Kind.CUT, Kind.ONE_WAY_CUT, Kind.DELAY, Kind.STUTTER})
_HAVE_BY = frozenset({Kind.DELAY, Kind.STUTTER, Kind.CLOCK_STEP, Kind.CLOCK_DRIFT})
_OUTAGES = frozenset({Kind.REGION_LOST, Kind.REGION_DARK, Kind.POD_NETWORK_CUT})


class Traffic(StrEnum):
    """The expected effect of a fault on routing."""

    MOVES = "moves"
    """The region's endpoints are unreachable: traffic must leave it, and return afterwards."""
    STAYS = "stays"
    ANY = "any"
    """Routing is not judged."""


class Fault(Section):
    """One fault and the limits on its effects."""

    fault: Kind
    region: Label
    to: Label | None = None
    """The other end of a link fault. The default is all other regions."""
    by: Annotated[float, seconds("1ms", "1d")] | None = None
    """The size of a delay or clock error."""
    breaks: tuple[str, ...] = Field(default=(), alias="break")
    """For `command`: the program and arguments that inject the fault."""
    mends: tuple[str, ...] = Field(default=(), alias="mend")
    """For `command`: the program and arguments that repair it."""
    lasts: Annotated[float, seconds("1s", "1h")] = Field(default=10.0, alias="for")
    degraded: Annotated[float, seconds("0s", "1h")] | None = None
    """The longest time from the start of the fault to its detection; unset for no limit."""
    healthy: Annotated[float, seconds("1s", "1h")] = 30.0
    """The longest time from the end of the fault to full recovery."""
    lost: int = Field(default=0, ge=0)
    """The maximum number of lost endpoints."""
    resurrected: int = Field(default=0, ge=0)
    """The maximum number of endpoints that reappear after removal."""
    doubled: int = Field(default=0, ge=0)
    """The maximum number of duplicated endpoints."""
    traffic: Traffic | None = None
    """The expected effect on routing. The default depends on the kind of fault."""
    failover: Annotated[float, seconds("1s", "1h")] = 5.0
    """The longest time from the start of the fault until traffic has left the region."""

    @property
    def expected(self) -> Traffic:
        """The value of ``traffic``, or its default. The effect of a command is unknown."""
        if self.fault is Kind.COMMAND:
            return self.traffic or Traffic.ANY
        return self.traffic or (Traffic.MOVES if self.fault in _OUTAGES else Traffic.STAYS)

    def __str__(self) -> str:
        by = "" if self.by is None else f" by {format_duration(self.by)}"
        to = "" if self.to is None else f" to {self.to}"
        message = (
            f" ({shorten(shlex.join(self.breaks), _MAX_COMMAND_LENGTH)})" if self.breaks else ""
        )
        lasts = format_duration(self.lasts)
        return f"{self.fault.value} {self.region}{to}{by}{message} for {lasts}"


class Script(Section):
    """The regions, the rate of background changes and the faults of one run."""

    regions: tuple[Label, ...] = REGIONS[:3]
    """Local regions have the names and latencies of real cloud regions."""
    changes: float = Field(default=1.0, gt=0, le=20)
    """Endpoint replacements per second in each region."""
    services: tuple[str, ...] = ()
    """Services of an installation whose routing is judged, as NAMESPACE/NAME."""
    faults: tuple[Fault, ...]
    """Each fault starts after recovery from the previous one."""
    _lines: tuple[int, ...] = PrivateAttr(())

    @property
    def lines(self) -> tuple[int, ...]:
        """The line number of each fault in the script file."""
        return self._lines

    def without(self, kinds: Container[Kind]) -> Self:
        """Return a copy without faults of these kinds."""
        pairs = zip(self.faults, self._lines, strict=True)
        left = [(fault, line) for fault, line in pairs if fault.fault not in kinds]
        faults = tuple(fault for fault, _ in left)
        return self.model_copy(update={"faults": faults}).placed(tuple(line for _, line in left))

    def placed(self, lines: tuple[int, ...]) -> Self:
        """Return a copy with these line numbers."""
        copied = self.model_copy()
        copied._lines = lines  # noqa: SLF001 - of this class
        return copied


_KEYS = (
    *Script.model_fields,
    *(f"faults.{field.alias or name}" for name, field in Fault.model_fields.items()),
)


def parse(data: bytes, name: str, clusters: Sequence[str] = ()) -> Script:
    """Parse the content of the script file ``name``.

    For an installation, ``clusters`` are the valid regions and also the default ones. Raises
    :class:`~replicator.errors.ConfigError` with one line per error.
    """
    document = read_document(data, name)
    if not isinstance(document.value, dict):
        raise ConfigError(f"{name} is not a chaos script", cure="add a `faults:` list")
    try:
        regions = {"regions": tuple(clusters)} if clusters else {}
        script = Script.model_validate(regions | document.value)
        cure = ", or give its context with --context" if clusters else ""
        mistakes = [*_regions(script, clusters or REGIONS, cure), *_conflicts(script, cure)]
        mistakes += _service_errors(script, installed=bool(clusters))
    except ValidationError as error:
        mistakes = faults_of(error, _KEYS)
    if mistakes:
        located = sorted((*document.where(place), what) for place, what in mistakes)
        raise ConfigError("\n".join(f"{where}: {what}" for _, where, what in located))
    places = (("faults", number) for number in range(len(script.faults)))
    return script.placed(tuple(document.lines[place] for place in places))


def _regions(script: Script, known: Sequence[str], cure: str) -> Iterator[tuple[Place, str]]:
    """Yield errors in the list of regions."""
    for number, region in enumerate(script.regions):
        if region not in known:
            message = f"{region} is not an available region; name one of {', '.join(known)}{cure}"
            yield ("regions", number), message
        if region in script.regions[:number]:
            yield ("regions", number), f"{region} is listed twice"
    if len(script.regions) > MAX_REGIONS:
        yield ("regions",), f"has {len(script.regions)} entries; the maximum is {MAX_REGIONS}"


def _service_errors(script: Script, *, installed: bool) -> Iterator[tuple[Place, str]]:
    if script.services and not installed:
        yield ("services",), "applies only to an installation; remove it or pass --context"
    for number, service in enumerate(script.services):
        if not all(map(is_dns_label, service.partition("/")[::2])):
            yield ("services", number), f"{service!r} is invalid; use NAMESPACE/NAME"
    for number, fault in enumerate(script.faults):
        if installed and fault.traffic is Traffic.MOVES and not script.services:
            message = "failover needs real endpoints; list a service with pods in `services`"
            yield ("faults", number, "traffic"), message


def _traffic_errors(fault: Fault) -> Iterator[tuple[str, str]]:
    explicit = "failover" in fault.model_fields_set
    if fault.expected is not Traffic.MOVES:
        if explicit:
            yield "failover", "applies only with `traffic: moves`; set that or remove the limit"
    # A region-lost may be shorter than the default limit.
    elif fault.lasts < fault.failover and (explicit or fault.fault is not Kind.REGION_LOST):
        yield "for", f"is shorter than the failover limit; use at least {fault.failover:g}s"


def _conflicts(script: Script, cure: str) -> Iterator[tuple[Place, str]]:
    """Yield errors in combinations of individually valid values."""
    left = list(dict.fromkeys(script.regions))
    if len(left) < _MIN_REGIONS:
        yield ("regions",), "list at least two regions"
    if not script.faults:
        yield ("faults",), "is empty; add for example {fault: cut, region: us-east-1}"
    for number, fault in enumerate(script.faults):
        yield from (
            (("faults", number, key), what) for key, what in _fault_errors(fault, left, cure)
        )
        if fault.fault is Kind.REGION_LOST and fault.region in left:
            left.remove(fault.region)
            if len(left) < _MIN_REGIONS:
                yield ("faults", number), "leaves fewer than two regions; add more to `regions`"


def _fault_errors(fault: Fault, left: list[str], cure: str) -> Iterator[tuple[str, str]]:
    """Yield errors in one fault. ``left`` holds the regions not yet lost."""
    for key, region in (("region", fault.region), ("to", fault.to)):
        if region is not None and region not in left:
            yield key, f"{region} is not an available region; name one of {', '.join(left)}{cure}"
    if fault.to == fault.region:
        yield "to", "must differ from `region`; name another one"
    if fault.fault is Kind.WRONG_ADDRESS and fault.to is None:
        yield "to", "is missing; name the region that is reached instead"
    elif fault.to is not None and fault.fault not in {*_MAY_HAVE_TO, Kind.WRONG_ADDRESS}:
        yield "to", f"{fault.fault} does not use `to`; remove it"
    if fault.by is None and fault.fault in _HAVE_BY:
        yield "by", "is missing; write for example 300ms"
    elif fault.by is not None and fault.fault not in _HAVE_BY:
        yield "by", f"{fault.fault} does not use `by`; remove it"
    yield from _command_errors(fault)
    yield from _traffic_errors(fault)


def _command_errors(fault: Fault) -> Iterator[tuple[str, str]]:
    for key, command in (("break", fault.breaks), ("mend", fault.mends)):
        if fault.fault is Kind.COMMAND and not command:
            yield key, "is missing; write for example [systemctl, restart, etcd]"
        elif command and fault.fault is not Kind.COMMAND:
            yield key, f"{fault.fault} does not run commands; remove this key"
