"""Measures the packet loss on the path to one cluster, without I/O or clocks.

Other probes cannot measure it, because they multiply after a failure and wait for a retransmission.
One timeout therefore starts evenly spaced probes, which stop once the path proves clean. A timeout
counts only when its endpoint answers again, so that a dead pod or an outage is not packet loss.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Sequence
from itertools import islice
from math import inf
from typing import NamedTuple

from clusters.model import ServiceKey
from replicator.probing.evidence import Probe, ProbeEvidence
from replicator.probing.result import Result
from replicator.probing.target_catalog import Catalog, ServicePort, Target, first_of_each, varied
from replicator.routing.model import Loss

TIMEOUT_SECONDS = 0.9
"""Shorter than the second after which the kernel sends its SYN again."""
SEVERE_PERCENT = 30
_PER_TICK = 2
_SERVICES, _TARGETS = 4, 8
_DEAD_RUN = 12
"""More consecutive timeouts than this are an outage of the endpoint."""
_BLOCKED_RUN = 24
"""The same for all endpoints of a service together."""
_ALLOWANCE_SECONDS = 2.0
_REVIEW_SECONDS, _IDLE_SECONDS = 1.0, 30.0


class _Test(NamedTuple):
    """A share of timeouts among the latest samples. Fewer samples need a clearer result."""

    samples: int
    share: float


_SEVERE = (_Test(80, 0.4), _Test(240, SEVERE_PERCENT / 100))
_REPORTED = _Test(480, 0.15)
_HEALED = _Test(48, 0.15)
_CLEAN = (_Test(48, 0.01), _Test(120, 0.09), _Test(480, 0.125))


class _Sample(NamedTuple):
    service: ServiceKey
    pod: str
    lost: bool


class LossMeter:
    """The probes that measure packet loss, and their verdict."""

    def __init__(self, catalog: Catalog, saved: Loss) -> None:
        self._catalog = catalog
        self.loss = saved
        self._evidence = ProbeEvidence()
        if saved.severe:
            self._evidence.condemn(saved.since_ns)
        self._measuring = saved.severe
        self._samples: deque[_Sample] = deque(maxlen=_REPORTED.samples)
        self._timeouts: dict[tuple[str, ServicePort], int] = {}
        """The consecutive timeouts of each target, which are not samples yet."""
        self._services: dict[ServiceKey, int] = {}
        """The services that are being measured, each with its consecutive timeouts."""
        self._targets: list[Target] = []
        self._turn = 0
        self._reviewed_at = self._ignore_until = -inf
        self._sampled_at = inf

    @property
    def allowance(self) -> float:
        """The extra seconds that an outage must last, because loss causes runs of failures too."""
        return _ALLOWANCE_SECONDS if self.loss.severe else 0.0

    def start(self) -> None:
        """Measure, because a target that had accepted a probe timed out."""
        self._measuring = True

    def changed(self, keys: Collection[ServiceKey]) -> None:
        """Stop probing the endpoints of changed services until they are read again."""
        self._targets = [one for one in self._targets if one.kind.service not in keys]

    def discard(self, until: float) -> None:
        """Forget the timeouts up to a time, because the agent stalled or the cluster failed."""
        self._ignore_until, self._sampled_at = until, inf
        self._timeouts.clear()

    def poll(self, now: float, wall_ns: int, dark: Collection[str]) -> list[Target]:
        """Return the targets to probe now, which are not in one of the ``dark`` zones."""
        if not self._measuring:
            return []
        self._sampled_at = min(self._sampled_at, now)
        if now - self._reviewed_at >= _REVIEW_SECONDS:
            self._reviewed_at = now
            self._choose(dark)
            self._judge(now, wall_ns)
        targets = self._targets
        self._turn += _PER_TICK
        return [targets[(self._turn + n) % len(targets)] for n in range(_PER_TICK) if targets]

    def record(self, probe: Probe, result: Result, now: float) -> None:
        """Take the result of one of these probes."""
        if not self._measuring or probe.started <= self._ignore_until:
            return
        target = probe.target
        self._note_run(target.kind.service, result)
        timeouts = self._timeouts.pop((target.address, target.kind), 0)
        if result is Result.TIMEOUT:
            self._timeouts[target.address, target.kind] = timeouts + 1
        elif result is Result.ACCEPTED:
            self._sampled_at = now
            outcomes = [True] * (timeouts if timeouts <= _DEAD_RUN else 0) + [False]
            self._samples.extend(_Sample(target.kind.service, target.pod, n) for n in outcomes)

    def _note_run(self, key: ServiceKey, result: Result) -> None:
        """Count a service's timeouts, and take a long run for an outage of all its endpoints."""
        run = self._services.get(key)
        if run is None:
            return
        self._services[key] = run + 1 if result is Result.TIMEOUT else 0
        if run > _BLOCKED_RUN:
            self._timeouts |= {at: run for at in self._timeouts if at[1].service == key}

    def _choose(self, dark: Collection[str]) -> None:
        """Keep the services that are being measured, and add those that accepted last."""
        proven = self._catalog.proven
        recent = (kind.service for kind in islice(reversed(proven), 4 * _TARGETS))
        found: dict[ServiceKey, list[Target]] = {}
        for key in dict.fromkeys((*self._services, *recent)):
            endpoints = (one for one in self._catalog.read(key) if one.zone not in dark)
            if targets := [t for t in varied(key, endpoints, _TARGETS, proven) if t.kind in proven]:
                found[key] = list({one.address: one for one in targets}.values())
            if len(found) == _SERVICES:
                break
        self._services = {key: self._services.get(key, 0) for key in found}
        self._targets = first_of_each(found.values(), _TARGETS)
        current = {(one.address, one.kind) for one in self._targets}
        self._timeouts = {key: n for key, n in self._timeouts.items() if key in current}

    def _judge(self, now: float, wall_ns: int) -> None:
        evidence = self._evidence
        if now - self._sampled_at >= _IDLE_SECONDS:
            self._stop(now, wall_ns)
        elif self._recovers():
            evidence.worked(now, wall_ns)
            if not evidence.unreachable:
                self._stop(now, wall_ns)
        elif (severe := next(filter(self._reaches, _SEVERE), None)) or evidence.unreachable:
            evidence.condemn(wall_ns)
            if severe:
                self._report(severe, evidence.verdict.since_ns)
        elif any(map(self._is_below, _CLEAN)):
            self._stop(now, wall_ns)
        elif self._reaches(_REPORTED):
            self._report(_REPORTED, self.loss.since_ns or wall_ns)

    def _recovers(self) -> bool:
        """Whether a severe loss has ended, or remains only at one service or pod."""
        samples = self._latest(_HEALED)
        if not self._evidence.unreachable or not samples:
            return False
        return _share(samples) < _HEALED.share or not _is_spread(samples)

    def _latest(self, test: _Test) -> list[_Sample]:
        return list(self._samples)[-test.samples :] if len(self._samples) >= test.samples else []

    def _is_below(self, test: _Test) -> bool:
        samples = self._latest(test)
        return bool(samples) and _share(samples) < test.share

    def _reaches(self, test: _Test) -> bool:
        samples = self._latest(test)
        return bool(samples) and _share(samples) >= test.share and _is_spread(samples)

    def _report(self, test: _Test, since_ns: int) -> None:
        samples = self._latest(test)
        alone = not any(_apart_from_each_service(samples))
        services = tuple(sorted({one.service for one in samples})) if alone else ()
        percent = 5 * round(20 * _share(samples))
        self.loss = Loss(percent, since_ns, self._evidence.unreachable, services)

    def _stop(self, now: float, wall_ns: int) -> None:
        self._evidence.acquit(wall_ns)
        self.loss, self._measuring = Loss(), False
        self._services, self._targets = {}, []
        self._samples.clear()
        self.discard(now)


def _share(samples: Sequence[_Sample]) -> float:
    return sum(one.lost for one in samples) / len(samples)


def _apart_from_each_service(samples: Sequence[_Sample]) -> list[list[_Sample]]:
    """For each service, return the samples of the pods that it does not select."""
    pods: dict[ServiceKey, set[str]] = {}
    for one in samples:
        pods.setdefault(one.service, set()).add(one.pod)
    return [[one for one in samples if one.pod not in own] for own in pods.values()]


def _is_spread(samples: Sequence[_Sample]) -> bool:
    """Whether half of the share remains without any one service, and without any one pod."""
    rests = _apart_from_each_service(samples)
    rests += [[one for one in samples if one.pod != pod] for pod in {s.pod for s in samples}]
    half = _share(samples) / 2
    return all(_share(rest) >= half for rest in rests if rest)
