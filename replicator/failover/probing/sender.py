"""Sends one cluster's probes from the leader's node and, where needed, from the standby's.

The leader sends every probe itself, so it has a result in time whatever happens to the standby.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from clusters.runtime.clock import Clock, Deadline
from replicator.failover.probing.dialer import Dial
from replicator.failover.probing.groups import Probe
from replicator.failover.probing.latency import LONGEST_TIMEOUT
from replicator.failover.probing.local_errors import LocalErrors
from replicator.failover.probing.proxy_check import ProxyCheck
from replicator.failover.probing.reachability import PathMonitor
from replicator.failover.probing.result import Result
from replicator.failover.probing.second_opinion import SecondOpinion, needs_any_success

_TRANSIT_SECONDS = 0.25
"""The time allowed for a request to reach the standby, and for its result to return."""
_THOROUGH_TIMEOUTS = 3
"""A thorough dial can take this many times its timeout."""

type _Outcome = tuple[Result, float]


class Sender:
    """Sends one cluster's probes, and records the results in that cluster's ``PathMonitor``.

    If both the leader and the standby replica send a probe, one result is recorded. The other is
    added only if it is a success that disproves an outage.
    """

    def __init__(
        self, monitor: PathMonitor, clock: Clock, closed: Callable[[Probe, Result | None], None]
    ) -> None:
        """Create the sender of one cluster's probes, whose results go to ``monitor``.

        ``closed`` is called with the leader's own result, if any, once the probe's socket is free.
        """
        self.monitor = monitor
        self._clock = clock
        self._closed = closed
        self.opinion = SecondOpinion()
        self.local_errors = LocalErrors()
        self.proxy_check: ProxyCheck | None = None
        """Set while the cluster's agent is silent."""

    async def send(self, probe: Probe, dial: Dial, second_dial: Dial | None) -> None:
        """Send a probe with ``dial``, and if needed from the standby replica (``second_dial``)."""
        if second_dial is not None and self.opinion.wants_pair(probe):
            await self._pair(probe, dial, second_dial)
            return
        result, rtt = await self._from_leader(probe, dial)
        self.monitor.record(probe, result, rtt, self._clock.monotonic())
        if second_dial is not None and result is not Result.ACCEPTED:
            await self._repeat(probe, result, second_dial)

    async def _repeat(self, probe: Probe, own: Result, second_dial: Dial) -> None:
        started = self._clock.monotonic()
        # The address of a pod that has gone may belong to another by now.
        if probe.target.published and self.opinion.begin_repeat(probe.target, started):
            second = await self._from_standby(probe, second_dial)
            self.opinion.end_repeat(probe.target, own, second[0], self._clock.monotonic())
            self._disprove_outage(probe, started, second)

    async def _pair(self, probe: Probe, dial: Dial, second_dial: Dial) -> None:
        trusted = self.opinion.trusts_standby
        async with asyncio.TaskGroup() as group:
            own = group.create_task(self._from_leader(probe, dial))
            second = group.create_task(self._from_standby(probe, second_dial))
            result, rtt = await (self._preferred_outcome(probe, own, second) if trusted else own)
            self.monitor.record(probe, result, rtt, self._clock.monotonic())
        self.opinion.end_pair(probe, own.result()[0], second.result()[0], self._clock.monotonic())
        if result is not Result.ACCEPTED:
            for task in (own, second):
                self._disprove_outage(probe, probe.started, task.result())

    async def _preferred_outcome(
        self, probe: Probe, own: asyncio.Task[_Outcome], second: asyncio.Task[_Outcome]
    ) -> _Outcome:
        """Return the standby replica's probe result if it comes in time, or else the leader's."""
        await asyncio.wait((own, second), return_when=asyncio.FIRST_COMPLETED)
        if not second.done() and _can_wait_for_standby(probe, own.result()[0]):
            with suppress(TimeoutError):
                async with Deadline(self._clock, probe.started + probe.timeout + _TRANSIT_SECONDS):
                    await asyncio.wait((second,))
        if not second.done():
            return own.result()
        if second.result()[0] is not Result.LOCAL_ERROR:
            return second.result()
        result, rtt = await own
        return self.opinion.without_standby(result, self._clock.monotonic()), rtt

    def _disprove_outage(self, probe: Probe, started: float, outcome: _Outcome) -> None:
        if outcome[0] is Result.ACCEPTED and needs_any_success(probe.target):
            # As a probe of its own that is not routine, it is no sample of packet loss.
            extra = probe._replace(started=started, routine=False)
            self.monitor.record(extra, *outcome, self._clock.monotonic())

    async def _from_leader(self, probe: Probe, dial: Dial) -> _Outcome:
        result = None
        try:
            result, rtt = await dial(probe.target.address, probe.target.kind.port, probe.timeout)
        finally:
            self._closed(probe, result)
        # A port that has never accepted may be in an address family that the agent's pod lacks.
        if probe.target.ever_accepted or not self.monitor.table.cluster.ever_accepted:
            self.local_errors.record(result, self._clock.monotonic())
        return result, rtt

    async def _from_standby(self, probe: Probe, dial: Dial) -> _Outcome:
        seconds = _THOROUGH_TIMEOUTS * probe.timeout + _TRANSIT_SECONDS
        with suppress(TimeoutError):
            async with Deadline(self._clock, self._clock.monotonic() + seconds):
                return await dial(probe.target.address, probe.target.kind.port, probe.timeout)
        return Result.LOCAL_ERROR, seconds


def _can_wait_for_standby(probe: Probe, own: Result) -> bool:
    """Whether the leader, which has its own probe result, can wait for the standby replica's.

    It can if waiting delays neither the detection of an outage nor a recovery.
    """
    if own is Result.ACCEPTED:
        return probe.timeout < LONGEST_TIMEOUT
    return own is not Result.TIMEOUT
