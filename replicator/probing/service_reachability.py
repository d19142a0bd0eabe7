"""The verdict on one service of a remote cluster, without I/O or clocks.

Each port and address family has its own evidence, and only one that has accepted a probe can show
an outage. The service is unreachable if all of those are, so one working port keeps it in use.
So does a port that probes skip, because it may be the one that clients need.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from math import inf

from clusters.model import ServiceKey
from replicator.probing.endpoint_suspects import Suspects
from replicator.probing.evidence import Probe, ProbeEvidence
from replicator.probing.target_catalog import ServicePort, Target
from replicator.routing.model import Reachability, Verdict, VerdictScope

SERVICE_OUTAGE_SECONDS = 6.0
"""Longer than for a zone, whose verdict explains more, and than a pod's removal takes to arrive."""
SAMPLE_SIZE = 12
"""The most endpoints of a service that are probed."""
_MISSES = 6
"""The failures on each port after which a service that never accepted a probe is reported."""
_GONE_SECONDS = 5.0
"""How long a verdict stands without a target, for example while pods are replaced."""
_FORGET_SECONDS = 300.0
"""How long a port without a target is remembered to have accepted a probe."""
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

    def outside(self, zones: Collection[str]) -> list[Target]:
        """Return the targets that are not in one of these zones."""
        return [one for one in self.targets if one.zone not in zones]

    def take(self, dark: Collection[str], avoid: Collection[str] = ()) -> Target | None:
        """Return the next target outside the ``dark`` zones. A recovery stays with one target.

        The addresses in ``avoid`` are used only if there is no other.
        """
        if not (targets := self.outside(dark)):
            return None
        targets = [one for one in targets if one.address not in avoid] or targets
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

    def shows_outage(self, dark: Collection[str], answered_at: float) -> bool:
        """Whether every target fails, and one did so for long enough while the cluster answered.

        Only current targets count, so the pods that a rollout has removed prove nothing.
        """
        if self.evidence.unreachable or not self.evidence.lasted(0.0, answered_at):
            return False
        since = [self._failing.get(one.address, inf) for one in self.outside(dark)]
        if not since or inf in since:
            return False
        return answered_at - min(since) >= SERVICE_OUTAGE_SECONDS


class ServiceMonitor:
    """Combines the evidence on the ports of one service."""

    def __init__(self, key: ServiceKey) -> None:
        self.key = key
        self.ports: dict[ServicePort, PortMonitor] = {}
        self.suspects = Suspects()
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
        """Whether no port has accepted a probe, and too few have failed to report that."""
        return not self.current(proven=True) and any(
            port.misses < _MISSES for port in self.current(proven=False)
        )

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
        return port.take(dark, self.suspects.addresses if healthy else ())

    def expected_to_accept(self, dark: Collection[str]) -> list[Target]:
        """Return the targets whose failure no verdict on a port or a zone would explain."""
        return [one for port in self.ports.values() if port.reachable for one in port.outside(dark)]

    def is_known_failure(self, target: Target, dark: Collection[str]) -> bool:
        """Whether a target is a suspect, and routine probes test its port at other addresses."""
        port, suspects = self.ports[target.kind], self.suspects.addresses
        others = any(one.address not in suspects for one in port.outside(dark))
        return port.reachable and target.address in suspects and others

    def update(self, targets: Iterable[Target], now: float) -> None:
        """Replace the targets."""
        self.outdated = False
        by_port: dict[ServicePort, list[Target]] = {}
        for one in targets:
            if one.kind not in self.ports:
                self.ports[one.kind] = PortMonitor()
            by_port.setdefault(one.kind, []).append(one)
        for kind, port in self.ports.items():
            port.replace_targets(by_port.get(kind, []), now)
        self.has_empty_port = not all(port.targets for port in self.ports.values())

    def expire(self, now: float, wall_ns: int) -> bool:
        """Drop the verdicts that probes can no longer confirm. Return whether any changed."""
        changed = False
        for kind, port in list(self.ports.items()):
            empty = now - port.empty_since
            if empty >= (_FORGET_SECONDS if port.evidence.proven else 0.0):
                del self.ports[kind]
                changed = True
            elif empty >= _GONE_SECONDS and port.evidence.unreachable:
                port.evidence.enter(Reachability.REACHABLE, wall_ns)
                changed = True
        return changed

    def verdicts(self, wall_ns: int) -> dict[VerdictScope, Verdict]:
        """Return the verdict on the service if it fails as a whole, or else on its lost parts."""
        whole = VerdictScope(service=self.key)
        # A port from the checkpoint has no targets until it is read, but is not known to be empty.
        counted = {
            kind: port.evidence
            for kind, port in self.ports.items()
            if port.evidence.unreachable or (port.evidence.proven and port.empty_since == inf)
        }
        if not counted and self.has_targets and not self.undecided:
            self._reported_ns = self._reported_ns or wall_ns
            return {whole: Verdict(Reachability.UNVERIFIED, self._reported_ns)}
        self._reported_ns = 0
        lost = {kind.scope: one.verdict for kind, one in counted.items() if one.unreachable}
        if lost and len(lost) == len(counted) and not self.has_skipped_port:
            return {whole: max(lost.values(), key=lambda one: one.since_ns)}
        if partly := self.suspects.verdict:
            lost[whole] = partly
        return lost

    def saved(self) -> dict[VerdictScope, Verdict]:
        """Return the ports that have accepted a probe, for the checkpoint.

        Port 0 stands for the skipped ports.
        """
        found = {
            kind.scope: port.evidence.verdict if port.evidence.verdict.outages else _ACCEPTED
            for kind, port in self.ports.items()
            if port.evidence.proven
        }
        if found and self.has_skipped_port:
            found[VerdictScope(service=self.key)] = _ACCEPTED
        return found

    def restore(self, scope: VerdictScope, verdict: Verdict) -> None:
        """Take one entry of a previous leader's :meth:`saved`."""
        if scope.port:
            self.ports[ServicePort(self.key, scope.port, scope.family)] = PortMonitor(verdict)
        else:
            self.has_skipped_port = True
