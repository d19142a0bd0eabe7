"""The verdict on one service of a remote cluster, without I/O or clocks.

Each port and address family has its own evidence, and only one that has accepted a probe can show
an outage. The service is unreachable if all of those are, so one working port keeps it in use.
So does a port that probes skip, because it may be the one that clients need.

Only an accepted probe or an opt-out restores an unreachable service, whatever its ports become.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace
from math import inf

from clusters.model import Endpoint, ServiceKey
from replicator.probing.endpoint_reachability import EndpointMonitor
from replicator.probing.evidence import Probe, ProbeEvidence
from replicator.probing.publication import Publication
from replicator.probing.result import Result
from replicator.probing.target_catalog import ServicePort, Target, varied
from replicator.routing.model import Reachability, Verdict, VerdictScope

SERVICE_OUTAGE_SECONDS = 6.0
"""Longer than for a zone, whose verdict explains more, and than a pod's removal takes to arrive."""
SAMPLE_SIZE = 12
"""The most endpoints that must fail for a verdict on the service."""
_MISSES = 6
"""The failures on each port after which a service that never accepted a probe is reported."""
_ANSWER_SECONDS = 4.0
"""A port that accepted this recently inherits a verdict as recovering."""
_FORGET_SECONDS = 300.0
"""How long a port without a target is remembered, with its verdict."""
_ACCEPTED = Verdict(Reachability.REACHABLE)


class PortMonitor:
    """The sampled endpoints of one service port, and the evidence on them."""

    def __init__(self, saved: Verdict | None = None) -> None:
        self.evidence = ProbeEvidence(saved or Verdict())
        self.targets: list[Target] = []
        self.empty_since = inf
        self.misses = 0
        """Failures before the first success."""
        self.visited = 0
        """The number of the service's routine probe that last went to this port."""
        self._turn = 0
        self._working = ""
        """The address that accepted last."""
        self._failing: dict[str, float] = {}
        """When each address first failed in the current series."""
        self._blamed: set[str] = set()
        """The pods that failed in the latest outage."""

    @property
    def unsettled(self) -> bool:
        """Whether the latest results contradict the verdict."""
        evidence = self.evidence
        if evidence.unreachable:
            return evidence.working_since is not None
        return evidence.proven and evidence.failures > 0

    @property
    def reachable(self) -> bool:
        """Whether the port has accepted a probe and has no outage."""
        return self.evidence.verdict.state is Reachability.REACHABLE

    def replace_targets(self, targets: list[Target], now: float) -> None:
        """Forget the failures of removed addresses, because a new pod may get the same one."""
        self.targets = targets
        self.empty_since = inf if targets else min(self.empty_since, now)
        current = {one.address for one in targets}
        self._failing = {address: at for address, at in self._failing.items() if address in current}
        if self._blamed and self._blamed.isdisjoint(one.pod for one in targets):
            self.evidence.forgive()
        self._blamed.intersection_update(one.pod for one in targets)

    def condemn(self, wall_ns: int) -> None:
        """Begin an outage."""
        self.evidence.condemn(wall_ns)
        self._blamed = {one.pod for one in self.targets}

    def outside(self, zones: Collection[str]) -> list[Target]:
        """Return the targets that are not in one of these zones."""
        return [one for one in self.targets if one.zone not in zones]

    def take(self, dark: Collection[str]) -> Target | None:
        """Return the next target outside the ``dark`` zones. A recovery stays with one target."""
        if not (targets := self.outside(dark)):
            return None
        if self.evidence.unreachable and not self.evidence.failures:
            for one in targets:
                if one.address == self._working:
                    return one
        self._turn += 1
        return targets[self._turn % len(targets)]

    def accepted(self, probe: Probe, now: float, wall_ns: int) -> None:
        """Take a success."""
        self._working = probe.target.address
        self.evidence.accepted(probe, now, wall_ns)

    def failed(self, probe: Probe, now: float) -> None:
        """Take a failure."""
        evidence = self.evidence
        evidence.expire(now)
        if not evidence.proven:
            self.misses += 1
        elif evidence.failed(probe, now):
            if evidence.failures == 1:
                self._failing = {}
            if any(one.address == probe.target.address for one in self.targets):
                self._failing.setdefault(probe.target.address, probe.started)
            if evidence.unreachable and evidence.lasted(0.0, now):
                evidence.working_since = None
                self._blamed.add(probe.target.pod)

    def shows_outage(self, dark: Collection[str], now: float) -> bool:
        """Whether every target fails, and one did so for long enough.

        Only current targets count, so the pods that a rollout has removed prove nothing.
        """
        if self.evidence.unreachable or not self.evidence.lasted(0.0, now):
            return False
        since = [self._failing.get(one.address, inf) for one in self.outside(dark)]
        if not since or inf in since:
            return False
        return now - min(since) >= SERVICE_OUTAGE_SECONDS


class ServiceMonitor:
    """Combines the evidence on the ports of one service."""

    def __init__(self, key: ServiceKey) -> None:
        self.key = key
        self.ports: dict[ServicePort, PortMonitor] = {}
        self.endpoints = EndpointMonitor(key)
        self.outdated = True
        """The service may have changed since its targets were read."""
        self.in_use = False
        self.has_empty_port = False
        self.has_skipped_port = False
        self._visits = 0
        self._reported_ns = 0

    @property
    def has_targets(self) -> bool:
        """Whether there is anything to probe."""
        return any(port.targets for port in self.ports.values())

    @property
    def undecided(self) -> bool:
        """Whether a port has neither accepted a probe nor failed often enough to be given up."""
        return any(port.misses < _MISSES for port in self.current(proven=False))

    def current(self, *, proven: bool) -> list[PortMonitor]:
        """Return the ports with targets that have accepted a probe, or the other ones."""
        return [one for one in self.ports.values() if one.targets and one.evidence.proven == proven]

    def take(self, ports: Iterable[PortMonitor], dark: Collection[str]) -> Target | None:
        """Return the next target of the port that has waited longest."""
        if (port := min(ports, key=lambda one: one.visited, default=None)) is None:
            return None
        port.visited = self._visits = self._visits + 1
        # Suspects have probes of their own, but proving an outage takes every address in turn.
        healthy = port.reachable and not port.unsettled
        return (self.endpoints.visit(port.targets[0].kind, dark) if healthy else None) or port.take(
            dark
        )

    @property
    def expected_ports(self) -> list[ServicePort]:
        """The ports on which an address is expected to accept."""
        ports = self.ports.items()
        return [kind for kind, one in ports if one.evidence.proven and not one.evidence.down]

    def prove(self, port: PortMonitor, wall_ns: int) -> None:
        """Note a port's first success. In an unreachable service it must recover like the rest."""
        if outage := self._outage(self._counted()):
            port.evidence.verdict = replace(outage, recovering=False)
        else:
            port.evidence.enter(Reachability.REACHABLE, wall_ns)

    def accepted(self, probe: Probe, now: float, wall_ns: int) -> None:
        """Take a success."""
        self.ports[probe.target.kind].accepted(probe, now, wall_ns)
        self.endpoints.accepted(probe, now, wall_ns)

    def failed(
        self, probe: Probe, result: Result, dark: Collection[str], now: float, wall_ns: int
    ) -> None:
        """Take a failure."""
        port, suspects = self.ports[probe.target.kind], self.endpoints.suspects
        others = any(one.address not in suspects for one in port.outside(dark))
        known = probe.target.address in suspects and others and not port.evidence.failures
        if not known or port.evidence.down:
            port.failed(probe, now)
            if port.shows_outage(dark, now):
                port.condemn(wall_ns)
        if probe.target.kind in self.expected_ports:
            self.endpoints.failed(probe, result, now, wall_ns)

    def condemn(self, addresses: Collection[str], now: float, wall_ns: int) -> None:
        """Take evidence from elsewhere that these addresses fail. They may be all or none."""
        if all(one.address in addresses for port in self.ports.values() for one in port.targets):
            for port in self.current(proven=True) or self.ports.values():
                evidence = port.evidence
                answers = not evidence.failures and now - evidence.accepted_at < _ANSWER_SECONDS
                if evidence.proven:
                    port.condemn(wall_ns)
                if answers:
                    evidence.worked(now, wall_ns)
            return
        for address in addresses if self.current(proven=True) else ():
            self.endpoints.condemn(address, wall_ns)

    def update(self, publication: Publication, endpoints: list[Endpoint], now: float) -> None:
        """Replace the targets. ``endpoints`` are the probed ones, in this agent's order."""
        self.outdated = False
        if publication.unprobeable:
            self.ports.clear()
            self.endpoints.keep_families(())
        if endpoints:
            self.has_skipped_port = not publication.fully_probed
        self.endpoints.update(endpoints)
        proven = [kind for kind, port in self.ports.items() if port.evidence.proven]
        by_port: dict[ServicePort, list[Target]] = {}
        for one in varied(self.key, endpoints, SAMPLE_SIZE, proven):
            if one.kind not in self.ports:
                self.ports[one.kind] = PortMonitor()
            by_port.setdefault(one.kind, []).append(one)
        self._pass_on_outage([self.ports[kind] for kind in by_port])
        for kind, port in self.ports.items():
            port.replace_targets(by_port.get(kind, []), now)
        self.has_empty_port = not all(port.targets for port in self.ports.values())

    def _pass_on_outage(self, ports: list[PortMonitor]) -> None:
        """Give the service's verdict to a former port that returns, as after a rollback."""
        counted = self._counted()
        if outage := self._outage(counted):
            counted_until = min(self.ports[kind].empty_since for kind in counted)
            for port in ports:
                if port.reachable and port.empty_since < counted_until:
                    port.evidence = ProbeEvidence(replace(outage, recovering=False))

    def expire(self, now: float) -> bool:
        """Forget the ports that the service has given up. Return whether there were any."""
        before = len(self.ports)
        succeeded = bool(self.current(proven=True))
        for kind, port in list(self.ports.items()):
            limit = _FORGET_SECONDS if port.evidence.proven else 0.0
            if port.evidence.unreachable and self.has_targets:
                limit = 0.0 if succeeded else inf
            if now - port.empty_since >= limit:
                del self.ports[kind]
        self.endpoints.keep_families({kind.family for kind in self.ports})
        return len(self.ports) < before

    def _counted(self) -> dict[ServicePort, ProbeEvidence]:
        """Return the proven ports with targets, or else the former ports that had an outage."""
        # A port from the checkpoint has no targets until it is read, but is not known to be empty.
        ports = self.ports.items()
        found = {
            k: one.evidence for k, one in ports if one.evidence.proven and one.empty_since == inf
        }
        return found or {kind: one.evidence for kind, one in ports if one.evidence.unreachable}

    def _outage(self, counted: dict[ServicePort, ProbeEvidence]) -> Verdict | None:
        """Return the verdict on the whole service, if it is unreachable."""
        if self.has_skipped_port or not all(one.unreachable for one in counted.values()):
            return None
        verdicts = (one.current for one in counted.values())
        return max(verdicts, key=lambda one: (one.recovering, one.since_ns), default=None)

    def verdicts(self, wall_ns: int) -> dict[VerdictScope, Verdict]:
        """Return the verdicts on the service or its lost ports, and on its endpoints."""
        whole, counted = VerdictScope(service=self.key), self._counted()
        if not counted and self.has_targets and not self.undecided:
            self._reported_ns = self._reported_ns or wall_ns
            return {whole: Verdict(Reachability.UNVERIFIED, self._reported_ns)}
        self._reported_ns = 0
        lost = {kind.scope: one.verdict for kind, one in counted.items() if one.unreachable}
        if outage := self._outage(counted):
            lost = {whole: outage}
        return {**lost, **self.endpoints.verdicts()}

    def saved(self) -> dict[VerdictScope, Verdict]:
        """Return the ports that have accepted a probe and the endpoints that are set aside.

        Port 0 stands for the skipped ports.
        """
        found = {
            kind.scope: port.evidence.verdict if port.evidence.verdict.outages else _ACCEPTED
            for kind, port in self.ports.items()
            if port.evidence.proven
        }
        if found and self.has_skipped_port:
            found[VerdictScope(service=self.key)] = _ACCEPTED
        for scope, verdict in self.endpoints.verdicts().items():
            if not verdict.withheld:
                found[scope] = replace(verdict, recovering=False)
        return found

    def restore(self, scope: VerdictScope, verdict: Verdict) -> None:
        """Take one entry of a previous leader's :meth:`saved`."""
        if scope.address:
            self.endpoints.restore(scope.address, verdict)
        elif scope.port:
            self.ports[ServicePort(self.key, scope.port, scope.family)] = PortMonitor(verdict)
        else:
            self.has_skipped_port = True
