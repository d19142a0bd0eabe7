"""Estimates the packet loss on the path to one cluster.

Timeouts at targets that had just accepted start a measurement, which ends once the path proves
clean. Only routine probes are samples, because the others multiply during a brief outage. A probe
whose target or groups keep failing is no sample either, so that an outage is not packet loss.

Services that moved for the loss in their namespace also return if that loss falls below 30% and the
other services lose about as much. Loss at one node or zone is at most reported, even if it drops
90% of SYNs. Only a pod that fails ten probes in a row is set aside, like a dead one.

Packet loss that spares all endpoints of one namespace in the lossy zones, such as pods on the
host's network, looks like the other namespace's overload. If there is only one other, only its
probed services move.

A measurement sends up to eight probes a second. Once ``doctor`` reports ``packet_loss``, it does so
until the share is below 5%.
"""

from collections import Counter, deque
from collections.abc import Callable, Collection, Hashable, Iterable, Sequence
from dataclasses import replace
from itertools import islice
from math import inf
from typing import NamedTuple

from clusters.model import ServiceKey
from replicator.failover.probing.groups import Probe, Target
from replicator.failover.probing.levels import TICK_SECONDS
from replicator.failover.probing.recovery import Phase, Status
from replicator.failover.routing.model import Loss

SEVERE_PERCENT = 30
"""A choice: here 9% of connects lose two SYNs in a row, and so take seconds."""
_SUSPICION_SECONDS = 10.0
"""Two separate timeouts within this time start a measurement."""
_PER_TICK = 2
"""More samples would let a brief outage of a large cluster fill a test's window."""
_PENDING = 48
"""Six seconds of samples, which outlasts the longest timeout."""
_OUTAGE_RUN = 8
"""A longer run is taken for an outage. At 40% loss, nine failures in a row have odds of 0.03%."""
_REVIEW_SECONDS = 1.0
_IDLE_SECONDS = 30.0
"""A review reads all samples, so most ticks have none. Without samples, a verdict must end."""


class _Test(NamedTuple):
    """A packet loss threshold: a ``share`` of timeouts among the latest ``samples`` probes.

    A threshold with fewer samples needs a clearer result. Up to eight probes a second are sampled.
    The thresholds below are empirical. The odds given for each are binomial, for one window of
    samples and independent losses. The window slides, so lasting loss has many chances to reach
    one.
    """

    samples: int
    share: float


_SEVERE = (_Test(80, 0.4), _Test(240, SEVERE_PERCENT / 100))
"""Sets the cluster aside. 20% loss reaches either with odds under 0.02%.

The first finds 50% loss in 10 s with odds of 97%, and the second 35% loss in 30 s with 96%.
"""
_SETTLED_SAMPLES = 240
"""Routing keeps an episode's highest estimate, which this many samples give to about 3 points."""
_REPORTED = (_Test(320, 0.09), _Test(120, 0.2))
"""Warns. 5% loss reaches the first with odds of 0.2%, and 10% loss with 74%.

The second finds 25% loss sooner, with odds of 92%.
"""
_MILD = _Test(48, 0.2)
"""Below this, measuring keeps to ``probes.interval``. The odds are 98% at 10% loss, 6% at 30%."""
_EARLY = _Test(24, 0.25)
"""Starts the search for congestion elsewhere. The odds are 96% at 40% loss, and 0.1% at 5%."""
_WIDESPREAD = _Test(48, 0.25)
"""Six seconds of samples, so it is known before the same surge is severe in another cluster."""
_HEALED = _Test(48, 0.15)
"""Starts a recovery. 30% loss falls below it with odds of 1%, and must stay there for the delay."""
_CLEAN = (_Test(48, 0.01), _Test(160, 0.05), _Test(320, 0.07))
"""Ends a measurement that has not warned. 10% loss passes with odds of 0.6%, 0.7% and 3%."""
_ENDED = (_Test(72, 0.01), _Test(320, 0.045))
"""A warning ends only on a clearer result, or a steady loss near its threshold would flap.

10% loss passes with odds of 0.05% and 0.02%.
"""
_SERVICE_PROBES = 32
"""The results kept for each service. At 30% loss, none of them is lost with odds of 0.001%."""


class _Sample(NamedTuple):
    services: tuple[ServiceKey, ...]
    """All that select the pod."""
    pod: str
    host: str
    zone: str | None
    lost: bool


class LossMeter:
    """Measures packet loss to one cluster, and decides whether to warn or to route around it."""

    def __init__(self, saved: Loss, services: Collection[ServiceKey] = ()) -> None:
        """``services`` is a live view of the cluster's probed services."""
        self.loss = saved
        self._services = services
        self._status = Status()
        if saved.severe:
            self._set_aside(saved.since_ns)
        self._measuring = saved.severe
        self._pending: deque[Probe] = deque(maxlen=_PENDING)
        self._samples: deque[_Sample] = deque(maxlen=_REPORTED[0].samples)
        self._results: dict[ServiceKey, deque[bool]] = {}
        """Whether each service's latest probes were lost. Most services have too few samples."""
        self._timed_out_at = self._reviewed_at = -inf
        self._sampled_at = self._healed_at = inf

    @property
    def may_become_severe(self) -> bool:
        """Whether the latest probes show heavy packet loss, even if too few to move traffic yet."""
        return bool(self._latest(_EARLY)) and not self._is_below(_EARLY)

    @property
    def is_widespread(self) -> bool:
        """Whether the latest probes show heavy packet loss that no single service explains."""
        samples = self._first_reached([_WIDESPREAD], everywhere=False)
        return bool(samples) and _spans_namespaces(samples)

    @property
    def lossy_services(self) -> tuple[ServiceKey, ...]:
        """The services with such loss, if it is confined to their namespace."""
        samples = self._first_reached([_WIDESPREAD], everywhere=False)
        return self._affected(samples) if samples else ()

    def rest(self, interval: float) -> float | None:
        """Return the seconds between probes of one pod to measure packet loss; None if idle."""
        if not self._measuring:
            return None
        return interval if not self.loss.severe and self._is_below(_MILD) else 0.0

    def sample(self, probes: Iterable[Probe]) -> None:
        """Choose which of the probes about to be sent will count towards the packet loss rate."""
        if self._measuring:
            usable = (probe for probe in probes if probe.routine and should_answer(probe.target))
            self._pending.extend(islice(usable, _PER_TICK))

    def record(self, probe: Probe, *, lost: bool) -> None:
        """Record whether a probe was lost, and start measuring loss after repeated timeouts.

        Call this for each probe that was accepted or timed out, before ``Table`` records the
        result.
        """
        target = probe.target
        if lost and not target.seen.failures and -inf < target.seen.accepted_at:
            apart = probe.started - self._timed_out_at
            self._measuring = self._measuring or 2 * TICK_SECONDS < apart <= _SUSPICION_SECONDS
            if apart > 2 * TICK_SECONDS:
                self._timed_out_at = probe.started
        if self._measuring:
            for alias in filter(should_answer, probe.aliases):
                key = alias.kind.service
                self._results.setdefault(key, deque(maxlen=_SERVICE_PROBES)).append(lost)
        if self._measuring and any(pending is probe for pending in self._pending):
            services = tuple(alias.kind.service for alias in probe.aliases)
            self._samples.append(_Sample(services, target.pod, target.host, target.zone, lost))
            self._sampled_at = probe.started

    def judge(self, now: float, wall_ns: int) -> None:
        """Update :attr:`loss`, the packet loss reported for the cluster, from the latest probes.

        This can raise a warning, move traffic off the cluster, let traffic return, or end the
        measurement.
        """
        if not self._measuring or now - self._reviewed_at < _REVIEW_SECONDS:
            return
        status = self._status
        self._reviewed_at = now
        self._sampled_at = min(self._sampled_at, now)
        self._results = {
            key: results for key, results in self._results.items() if key in self._services
        }
        if now - self._sampled_at >= _IDLE_SECONDS:
            status.expire(wall_ns)
            self._stop()
        elif status.avoided and (self._has_healed() or self._is_like_the_others()):
            self._recover(now, wall_ns)
        elif (severe := self._first_reached(_SEVERE, everywhere=True)) or status.avoided:
            self._set_aside(wall_ns)
            if severe:
                self._report(severe, status.since_ns)
            else:
                self._follow_milder_loss()
        elif any(map(self._is_below, _ENDED if self.loss.percent else _CLEAN)):
            self._stop()
        elif reported := self._first_reached(_REPORTED, everywhere=False):
            self._report(reported, self.loss.since_ns or wall_ns)
        elif len(self._samples) == self._samples.maxlen and not _is_spread(self._samples):
            self._stop()

    def _follow_milder_loss(self) -> None:
        """Update a verdict on some services. Only severe loss may extend it to the whole path."""
        loss = self.loss
        latest = self._latest(_REPORTED[0])
        if latest and (only := self._affected(latest) or loss.services):
            percent = _percent(latest) or loss.percent
            self.loss = replace(loss, percent=percent, services=only, peak=loss.highest)

    def _is_like_the_others(self) -> bool:
        """Whether the services that were set aside have only the mild loss of the whole path."""
        aside = set(self.loss.services)
        samples = self._latest(_SEVERE[-1])
        own = [sample for sample in samples if not aside.isdisjoint(sample.services)]
        others = [sample for sample in samples if aside.isdisjoint(sample.services)]
        if not own or not others or self._first_reached(_SEVERE, everywhere=True):
            return False
        return _share(own) < min(SEVERE_PERCENT / 100, 2 * _share(others))

    def _set_aside(self, wall_ns: int) -> None:
        if self._status.phase is not Phase.SET_ASIDE:
            self._status.fail(wall_ns)
        if self._status.phase is Phase.DOWN:
            self._status.set_aside(wall_ns)

    def _recover(self, now: float, wall_ns: int) -> None:
        if self._status.down:
            self._status.end_outage(wall_ns)
            self._healed_at = now
        self._status.advance_recovery(now - self._healed_at, wall_ns)
        if not self._status.avoided:
            self._stop()

    def _has_healed(self) -> bool:
        """Whether severe packet loss has ended or is confined to one zone, node, service or pod."""
        samples = self._latest(_HEALED)
        if not samples:
            return False
        is_mild = _share(samples) < _HEALED.share
        return is_mild or not _is_spread(samples, everywhere=True)

    def _latest(self, test: _Test) -> list[_Sample]:
        return list(self._samples)[-test.samples :] if len(self._samples) >= test.samples else []

    def _is_below(self, test: _Test) -> bool:
        samples = self._latest(test)
        return bool(samples) and _share(samples) < test.share

    def _first_reached(self, tests: Iterable[_Test], *, everywhere: bool) -> list[_Sample]:
        """Return the probe samples that reach the first of these packet loss thresholds, if any.

        Loss at only one service or pod does not count. With ``everywhere``, neither does loss at
        only one node or zone.
        """
        for test in tests:
            samples = self._latest(test)
            reached = samples and _share(samples) >= test.share
            if reached and _is_spread(samples, everywhere=everywhere):
                return samples
        return []

    def _report(self, samples: Sequence[_Sample], since_ns: int) -> None:
        severe = self._status.avoided
        peak = 0
        if severe:
            settled = _percent(list(self._samples)[-_SETTLED_SAMPLES:])
            peak = max(self.loss.highest, settled, SEVERE_PERCENT)
        self.loss = Loss(_percent(samples), since_ns, severe, self._affected(samples), peak)

    def _affected(self, samples: Sequence[_Sample]) -> tuple[ServiceKey, ...]:
        """Return the only services that lose packets, or none if the whole path does."""
        counts = Counter(key for sample in samples for key in sample.services)
        # A small namespace has few of the latest samples, and all samples are slow to show news.
        if _spans_namespaces(samples) or _spans_namespaces(self._samples):
            # Services that share pods are one witness.
            return tuple(sorted(counts)) if len(samples) in counts.values() else ()
        lost = Counter(
            key.namespace for sample in samples if sample.lost for key in sample.services
        )
        [(worst, _)] = lost.most_common(1)
        suspects = sorted(key for key in {*counts, *self._services} if key.namespace == worst)
        least = _share(samples) / 2
        aside = set(self.loss.services if self.loss.severe else ())

        def loses_packets(key: ServiceKey) -> bool:
            results = self._results.get(key, ())
            if key in aside:
                return any(results) or len(results) < _SERVICE_PROBES
            return sum(results) > max(1, least * len(results))

        return tuple(filter(loses_packets, suspects)) or tuple(suspects)

    def _stop(self) -> None:
        self.loss = Loss()
        self._measuring = False
        self._sampled_at = inf
        self._samples.clear()
        self._pending.clear()
        self._results.clear()


def should_answer(target: Target) -> bool:
    """Whether a timeout at this pod would be packet loss, and not part of an outage."""
    failing = any(group.seen.failures > _OUTAGE_RUN for group in target.groups)
    return target.ever_accepted and not failing and not target.is_set_aside()


def _share(samples: Sequence[_Sample]) -> float:
    return sum(sample.lost for sample in samples) / len(samples)


def _percent(samples: Sequence[_Sample]) -> int:
    return 5 * round(20 * _share(samples))


def _is_spread(samples: Sequence[_Sample], *, everywhere: bool = False) -> bool:
    """Whether the packet loss is spread out, rather than caused by one service or pod.

    Half of the loss rate must remain without any one service or pod. With ``everywhere``, it must
    also remain without any one node or zone.
    """

    def parts_of(sample: _Sample) -> Sequence[Hashable]:
        places = (("node", sample.host), ("zone", sample.zone or sample.host)) if everywhere else ()
        return (*sample.services, sample.pod, *places)

    return _outlasts_each(samples, parts_of)


def _spans_namespaces(samples: Sequence[_Sample]) -> bool:
    """Whether half of the loss rate remains without any one namespace, if there are several.

    A zone that loses nothing is left out, because its pods say nothing about the other zones.
    """
    lossy = {sample.zone for sample in samples if sample.lost}
    compared = [sample for sample in samples if sample.zone in lossy or not sample.zone] or samples
    return _outlasts_each(compared, lambda sample: [*{key.namespace for key in sample.services}])


def _outlasts_each(
    samples: Sequence[_Sample], parts_of: Callable[[_Sample], Sequence[Hashable]]
) -> bool:
    sent = Counter[Hashable]()
    lost = Counter[Hashable]()
    for sample in samples:
        parts = parts_of(sample)
        sent.update(parts)
        lost.update(parts if sample.lost else ())
    total = len(samples)
    share = _share(samples)
    return all(
        share * total - lost[part] >= share / 2 * (total - count)
        for part, count in sent.items()
        if count < total
    )
