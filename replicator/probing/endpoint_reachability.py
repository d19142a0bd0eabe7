"""The verdicts on the single endpoints of one service, without I/O or clocks.

An address becomes a *suspect* when it fails a probe, and is cleared when it accepts one on any
port. A port that only some pods listen on, such as an elected leader's, is therefore no fault.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from math import inf

from clusters.addresses import IPV4, IPV6
from clusters.model import Endpoint, ServiceKey
from replicator.probing.evidence import OUTAGE_FAILURES, Probe, ProbeEvidence
from replicator.probing.ports import probed_numbers, skips_port
from replicator.probing.result import Result
from replicator.probing.target_catalog import ServicePort, Target, target_of
from replicator.routing.model import Verdict, VerdictScope

ENDPOINT_OUTAGE_SECONDS = 6.0
"""Longer than for a zone, whose verdict explains more, and than a pod's removal takes to arrive."""
_RECENT_SECONDS = 4.0
"""Another address must have accepted this recently, or else the whole service may be failing."""
_RELAPSE_FAILURES = 3
_MOST_SUSPECTS = 64


@dataclass(slots=True, eq=False)
class Suspect:
    """One address that fails or recovers."""

    address: str
    pod: str | None = None
    evidence: ProbeEvidence = field(default_factory=ProbeEvidence)
    withheld: bool = True
    turn: int = 0

    @property
    def unsettled(self) -> bool:
        """Whether more probes could soon change the verdict."""
        evidence = self.evidence
        return not evidence.down and evidence.failures < 3 * OUTAGE_FAILURES


class EndpointMonitor:
    """Visits all addresses of a service in turn, and keeps the evidence on those that fail."""

    def __init__(self, key: ServiceKey) -> None:
        self._key = key
        self.suspects: dict[str, Suspect] = {}
        self._endpoints: Sequence[Endpoint] = ()
        self._positions = Counter[str]()
        self._rechecks = 0
        self._accepted_at: dict[ServicePort, float] = {}

    @property
    def size(self) -> int:
        """The number of endpoints."""
        return len(self._endpoints)

    def update(self, endpoints: Sequence[Endpoint]) -> None:
        """Replace the endpoints. A new pod does not inherit the verdict on its address.

        The verdicts of a family without endpoints stay, because its Service may be recreated.
        """
        self._endpoints = endpoints
        pods = {one.address: one.pod for one in endpoints} if self.suspects else {}
        families = set(map(_family, pods))
        for address, suspect in list(self.suspects.items()):
            if not suspect.withheld and _family(address) not in families:
                continue
            pod = pods.get(address)
            if address not in pods or (pod and suspect.pod and pod != suspect.pod):
                del self.suspects[address]
            suspect.pod = pod or suspect.pod

    def keep_families(self, families: Collection[str]) -> None:
        """Forget the addresses of all other families."""
        self.suspects = {at: one for at, one in self.suspects.items() if _family(at) in families}

    def visit(self, kind: ServicePort, dark: Collection[str]) -> Target | None:
        """Return the next address with this port that is neither a suspect nor in a dark zone."""
        for _ in self._endpoints:
            self._positions[kind.family] += 1
            one = self._endpoints[self._positions[kind.family] % self.size]
            expected = one.zone not in dark and one.address not in self.suspects
            if expected and one.family == kind.family and kind.port in probed_numbers(one.ports):
                return target_of(self._key, one, kind.port)
        return None

    def targets(self, address: str, kinds: Collection[ServicePort]) -> list[Target]:
        """Return the targets of an address on these ports."""
        found = (
            target_of(self._key, one, port)
            for one in self._endpoints
            if one.address == address
            for port in probed_numbers(one.ports)
        )
        return [one for one in found if one.kind in kinds]

    def take(
        self, suspect: Suspect | None, kinds: Collection[ServicePort], dark: Collection[str]
    ) -> Target | None:
        """Return the next target of a suspect, or for None of the suspect whose turn it is."""
        if suspect is None and self.suspects:
            self._rechecks += 1
            suspect = list(self.suspects.values())[self._rechecks % len(self.suspects)]
        if suspect is None or self.suspects.get(suspect.address) is not suspect:
            return None
        own = [one for one in self.targets(suspect.address, kinds) if one.zone not in dark]
        if not own:
            if not suspect.evidence.unreachable:
                del self.suspects[suspect.address]
            return None
        # A recovery stays with the port that accepts.
        suspect.turn += suspect.evidence.failures > 0
        return own[suspect.turn % len(own)]

    def lacks_contrast(self, kind: ServicePort, now: float) -> bool:
        """Whether a verdict would soon need another accepted probe on this port."""
        return now - self._accepted_at.get(kind, -inf) > _RECENT_SECONDS / 2

    def accepted(self, probe: Probe, now: float, wall_ns: int) -> None:
        """Take a success."""
        self._accepted_at[probe.target.kind] = probe.started
        if suspect := self.suspects.get(probe.target.address):
            suspect.evidence.accepted(probe, now, wall_ns)
            if suspect.withheld or not suspect.evidence.unreachable:
                del self.suspects[suspect.address]

    def failed(self, probe: Probe, result: Result, now: float, wall_ns: int) -> None:
        """Take a failure on a port that has accepted a probe."""
        suspect = self.suspect(probe.target.address)
        if suspect is None or not suspect.evidence.failed(probe, now):
            return
        evidence = suspect.evidence
        if evidence.failures == 1:
            self._suspect_other_family(probe.target, suspect.pod)
        if evidence.unreachable and evidence.failures >= _RELAPSE_FAILURES:
            evidence.working_since = None
        contrast = now - self._accepted_at.get(probe.target.kind, -inf) <= _RECENT_SECONDS
        if contrast and evidence.lasted(ENDPOINT_OUTAGE_SECONDS, now):
            self.condemn(suspect.address, wall_ns, refused=result is Result.REFUSED)

    def condemn(self, address: str, wall_ns: int, *, refused: bool = False) -> None:
        """Give an address a verdict, which is withheld if routing must not follow it."""
        if (suspect := self.suspect(address)) is None:
            return
        suspect.evidence.condemn(wall_ns)
        if not suspect.withheld:
            return
        # A pod that refuses is alive, and may serve the port that probes skip.
        if refused and any(skips_port(e.ports) for e in self._endpoints if e.address == address):
            return
        family = {e.address for e in self._endpoints if e.family == _family(address)}
        aside = (one for one in self.suspects.values() if one.evidence.down and not one.withheld)
        suspect.withheld = sum(one.address in family for one in aside) >= len(family) // 2

    def _suspect_other_family(self, target: Target, pod: str | None) -> None:
        """Examine the second address of a dual-stack pod or node without waiting for its turn."""
        for one in self._endpoints:
            if (one.pod, one.node) == (pod, target.node) and one.family != target.kind.family:
                self.suspect(one.address)

    def suspect(self, address: str) -> Suspect | None:
        """Make an address a suspect, unless it is unknown or there are too many."""
        if address not in self.suspects and len(self.suspects) < _MOST_SUSPECTS:
            for one in self._endpoints:
                if one.address == address:
                    self.suspects[address] = Suspect(address, one.pod)
        return self.suspects.get(address)

    def restore(self, address: str, verdict: Verdict) -> None:
        """Take a previous leader's verdict."""
        self.suspects[address] = Suspect(address, None, ProbeEvidence(verdict), withheld=False)

    def verdicts(self) -> Mapping[VerdictScope, Verdict]:
        """Return the verdicts on the unreachable addresses."""
        return {
            VerdictScope(service=self._key, address=address): replace(
                one.evidence.current, withheld=one.withheld
            )
            for address, one in self.suspects.items()
            if one.evidence.unreachable
        }


def _family(address: str) -> str:
    return IPV6 if ":" in address else IPV4
