"""Carries out orders on one node. Where in doubt, it closes nothing and reports why.

Each order is swept at growing intervals while it lasts. A sweep closes connections that began after
the previous one only if kube-proxy has written its rules since, because they would otherwise
reconnect to the same backend.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from random import Random

import structlog

from clusters.clock import Clock
from clusters.errors import ClusterError
from replicator.node_agent.flows import Flow, Socket
from replicator.node_agent.host import Host, HostError
from replicator.node_agent.metrics import NodeMetrics
from replicator.node_agent.orders import VALID_SECONDS, Document, Order, Target
from replicator.node_agent.report import Kept
from replicator.probing.dialer import Dial
from replicator.probing.reachability import Result
from replicator.probing.target_catalog import first_of_each

_PROXY_SECONDS = 1.1
"""kube-proxy writes its rules at most once a second by default."""
_PROBE_SECONDS = 1.3
"""Allows for one retransmitted SYN."""
_FIRST_INTERVAL, _HELD_INTERVAL, _LONGEST_INTERVAL = 1.0, 4.0, 30.0
_STEPS = 4
"""Planned closings are spread over this many steps, one second apart."""
_WITNESSES = 8
_POLL_SECONDS = 0.25
_FAILURES = frozenset({Result.TIMEOUT, Result.REFUSED, Result.NO_ROUTE})
_log = structlog.get_logger()

Ready = Callable[[Target], Awaitable[set[Socket]]]
"""Reads the ready endpoints of a target's Service port from the API server."""


@dataclass(slots=True)
class _Job:
    order: Order
    next_at: float
    not_before: float
    interval: float = _FIRST_INTERVAL
    busy: bool = False
    cancelled: bool = False
    sync: str | None = None
    """kube-proxy's last sync at the time of the last closing."""
    known: set[Flow] = field(default_factory=set)
    """The connections that existed then."""
    closed: set[Flow] = field(default_factory=set)
    keeping: Counter[str] = field(default_factory=Counter)
    """The connections that the running sweep leaves open, by reason."""
    kept: Mapping[str, int] = field(default_factory=dict)
    """The same for the last complete sweep."""


class Closer:
    """Closes the connections that the current orders name."""

    def __init__(
        self, host: Host, ready: Ready, dial: Dial, clock: Clock, rng: Random, metrics: NodeMetrics
    ) -> None:
        self._host, self._ready, self._dial = host, ready, dial
        self._clock, self._rng, self._metrics = clock, rng, metrics
        self._jobs: dict[Target, _Job] = {}
        self._issued_ns = 0
        self._changed = asyncio.Event()
        self._probes, self._reads = asyncio.Semaphore(256), asyncio.Semaphore(8)

    def update(self, document: Document) -> None:
        """Replace the orders. One that is left out is cancelled, even during its sweep."""
        before, self._jobs, now = self._jobs, {}, self._clock.monotonic()
        self._issued_ns = document.issued_ns
        for order in document.orders:
            job = before.get(order.target) or _Job(order, now, now + _PROXY_SECONDS)
            job.order, self._jobs[order.target] = order, job
        self._changed.set()
        self._report()

    @property
    def _is_current(self) -> bool:
        return abs(self._clock.wall_ns() - self._issued_ns) < VALID_SECONDS * 1e9

    async def run(self) -> None:
        """Sweep until cancelled. Without current orders nothing runs.

        Raises :class:`HostError` if the node's connections or rules cannot be read.
        """
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    await self._step(group)
        except ExceptionGroup as errors:
            # On Python 3.11.2, `except*` would wrap the raised error in a new group.
            if all(isinstance(error, HostError) for error in errors.exceptions):
                raise errors.exceptions[0] from None
            raise

    async def _step(self, group: asyncio.TaskGroup) -> None:
        if not (self._jobs and self._is_current):
            if self._jobs:
                _log.warning("orders_expired", cure="check the agent and the node's clock")
            await self._host.tidy(now=True)
            await self._changed.wait()
        self._changed.clear()
        now = self._clock.monotonic()
        idle = (job for job in self._jobs.values() if not (job.busy or job.cancelled))
        if self._is_current and (due := [job for job in idle if job.next_at <= now]):
            sync = await self._host.proxy_sync()
            group.create_task(self._sweep(due, await self._scan(due), sync))
        await self._host.tidy()
        await self._clock.sleep(_POLL_SECONDS)

    async def _scan(self, jobs: Sequence[_Job]) -> dict[Target, list[Flow]]:
        orders: dict[tuple[str, str, int], list[Order]] = {}
        for job in jobs:
            job.busy = True
            for frontend in job.order.frontends:
                orders.setdefault((job.order.target.protocol, *frontend), []).append(job.order)

        def target_of(flow: Flow) -> Target | None:
            (address, port), (backend, backend_port) = flow.frontend, flow.backend
            for frontend in (address, ""):
                for target, _, addresses in orders.get((flow.protocol, frontend, port), ()):
                    matches = target.port == backend_port and backend in addresses
                    if matches and (frontend or self._host.is_local(address)):
                        return target
            return None

        found: dict[Target, list[Flow]] = {}
        for flow in await self._host.flows(lambda one: target_of(one) is not None):
            target = target_of(flow)
            # A handshake with a live backend completes by itself, and the next sweep finds it.
            if target and (flow.established or target.outage or flow.protocol == "UDP"):
                found.setdefault(target, []).append(flow)
        return found

    async def _sweep(
        self, jobs: Sequence[_Job], found: dict[Target, list[Flow]], sync: str | None
    ) -> None:
        work = [(j, self._unheld(j, found.get(j.order.target, []), sync)) for j in jobs]
        closing = (self._close(job, flows, sync) for job, flows in work if flows)
        for outcome in await asyncio.gather(*closing, return_exceptions=True):
            if isinstance(outcome, HostError):
                self._metrics.errors.inc()
                _log.warning("closing_failed", why=str(outcome))
            elif outcome is not None:
                raise outcome
        for job in jobs:
            job.kept, job.keeping = job.keeping, Counter()
            held = "kube_proxy_behind" in job.kept
            wait = min(job.interval, _HELD_INTERVAL) if held else job.interval
            job.interval = min(2 * job.interval, _LONGEST_INTERVAL)
            job.busy, job.next_at = False, self._clock.monotonic() + wait
        self._report()

    def _unheld(self, job: _Job, flows: list[Flow], sync: str | None) -> list[Flow]:
        """Leave out the connections that would only return to their backend."""
        if sync is not None and sync != job.sync:
            return flows
        known = [flow for flow in flows if sync is not None and flow in job.known]
        self._keep(job, "kube_proxy_behind", len(flows) - len(known))
        return known

    async def _close(self, job: _Job, flows: list[Flow], sync: str | None) -> None:
        seen, outage = set(flows), job.order.target.outage
        if outage:
            flows = await self._unanswered(job, flows)
        await self._clock.sleep(max(0.0, job.not_before - self._clock.monotonic()))
        steps: list[list[Flow]] = [[] for _ in range(1 if outage else _STEPS)]
        for flow in flows:
            self._rng.choice(steps).append(flow)
        for number, step in enumerate(steps):
            await self._clock.sleep(1.0 if number else 0.0)
            replaced = step if outage or not step else await self._replaced(job, step)
            if self._jobs.get(job.order.target) is not job or not self._is_current:
                return
            if ordered := [flow for flow in replaced if flow.backend[0] in job.order.addresses]:
                job.sync, job.known = sync, seen
                await self._end(job, ordered)
        job.closed &= seen

    async def _end(self, job: _Job, flows: list[Flow]) -> None:
        target, new = job.order.target, set(flows) - job.closed
        if established := [flow for flow in flows if flow.established]:
            await self._host.reset(established)
        job.closed |= new
        self._metrics.closed.labels("outage" if target.outage else "planned").inc(len(new))
        if new:
            service = f"{target.namespace}/{target.service}"
            _log.info("connections_closed", service=service, cluster=target.cluster, count=len(new))
        await self._host.forget([flow for flow in flows if not flow.established])

    async def _unanswered(self, job: _Job, flows: list[Flow]) -> list[Flow]:
        """Return the connections whose backends this node cannot reach either."""
        target = job.order.target
        backends = {flow.backend for flow in flows} if target.probe else self._witnesses(target)
        results = await asyncio.gather(*map(self._answers, backends))
        alive = {backend for backend, answers in zip(backends, results, strict=True) if answers}
        if alive and not target.probe:
            alive = {flow.backend for flow in flows}
        dead = [flow for flow in flows if flow.backend not in alive]
        self._keep(job, "backend_answers", len(flows) - len(dead))
        return dead

    def _witnesses(self, target: Target) -> set[Socket]:
        """Choose other backends of the cluster, for a port that must not be probed.

        They come from as many orders and pods as possible, because some pods may just be dead.
        """
        orders = (
            job.order
            for other, job in self._jobs.items()
            if other.cluster == target.cluster and other.outage and other.probe
        )
        samples = []
        for order in islice(orders, _WITNESSES):
            count = min(len(order.addresses), _WITNESSES)
            addresses = self._rng.sample(sorted(order.addresses), count)
            samples.append([(address, order.target.port) for address in addresses])
        return set(first_of_each(samples, _WITNESSES))

    async def _answers(self, backend: Socket) -> bool:
        async with self._probes:
            result, _ = await self._dial(*backend, _PROBE_SECONDS)
        return result not in _FAILURES  # A local error proves nothing about the backend.

    async def _replaced(self, job: _Job, flows: list[Flow]) -> list[Flow]:
        """Return the connections that have another ready endpoint now, even if no agent runs."""
        try:
            async with self._reads:
                ready = await self._ready(job.order.target)
        except ClusterError:
            self._keep(job, "api_unreachable", len(flows))
            return []
        families = {":" in address for address, _ in ready}
        served = [flow for flow in flows if (":" in flow.backend[0]) in families]
        job.cancelled |= not served
        replaced = [] if job.cancelled else [flow for flow in served if flow.backend not in ready]
        self._keep(job, "endpoint_in_use", len(flows) - len(replaced))
        return replaced

    def _keep(self, job: _Job, reason: str, count: int) -> None:
        if count:
            job.keeping[reason] += count
            target = job.order.target
            service = f"{target.namespace}/{target.service}"
            _log.warning(
                "connections_kept", service=service, cluster=target.cluster, why=reason, count=count
            )

    def kept(self) -> tuple[Kept, ...]:
        """Return the connections that the last sweeps left open."""
        return tuple(
            Kept(target.namespace, target.service, target.cluster, reason, count)
            for target, job in self._jobs.items()
            for reason, count in job.kept.items()
        )

    def _report(self) -> None:
        for reason in self._metrics.REASONS:
            total = sum(job.kept.get(reason, 0) for job in self._jobs.values())
            self._metrics.kept.labels(reason).set(total)
