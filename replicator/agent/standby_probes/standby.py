"""The standby's end of the channel: it checks the leader's requests and sends the probes.

A standby takes probe requests only from the address in the Lease, and only from an agent with its
own cluster's certificate. It checks each request against its own settings. Because it watches no
Services, it relies on the leader for an endpoint's cluster, port name and annotations; ``networks``
does not restrict the local cluster.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import NoReturn

from clusters.addresses import AllowLists
from clusters.model import Port
from clusters.runtime.clock import Clock, race
from replicator.agent.standby_probes.messages import (
    HEARTBEAT_SECONDS,
    POLICY_VIOLATION,
    Heartbeat,
    Reply,
    Request,
    decode,
    malformed,
)
from replicator.errors import ProtocolError
from replicator.failover.probing.dialer import Dial, thorough, with_handshake
from replicator.failover.probing.ports import may_probe
from replicator.failover.probing.prober import MOST_SOCKETS, Scope
from replicator.failover.probing.result import Result
from replicator.gossip.origins.elements import may_be_visible
from replicator.gossip.transport.base import NORMAL, Link, LinkClosed

_STALL_SECONDS = 2 * HEARTBEAT_SECONDS
"""A longer gap between heartbeats means that this process did not run."""
_BURST_SECONDS = 2.0
"""Probes that began over this time can fail together, and are then repeated together."""
_RELOAD_SECONDS = 1.0


class ProbeResponder:
    """Probes for the leader within this agent's own settings. Its limits outlast a link."""

    def __init__(
        self, clock: Clock, dial: Dial, scope: Callable[[], Scope], allowed: AllowLists, node: str
    ) -> None:
        self._clock = clock
        self._dial = dial
        self._allowed = allowed
        self._heartbeat = Heartbeat(node=node[:253]).encode()
        self._load_scope = scope
        self._scope = Scope()
        self._loaded_at = -inf
        self._credit = 0.0
        self._credited_at = -inf
        self._probes: set[asyncio.Task[None]] = set()
        self._ran_at = self._resumed_at = -inf

    @property
    def scope(self) -> Scope:
        """The current ``probes`` settings."""
        if (now := self._clock.monotonic()) - self._loaded_at >= _RELOAD_SECONDS:
            self._scope = self._load_scope()
            self._loaded_at = now
        return self._scope

    async def serve(self, link: Link) -> str:
        """Answer requests until the link ends, and return why it did."""
        # A TaskGroup can lose a cancellation that coincides with the link's end, as in a takeover.
        tasks = [asyncio.create_task(work(link)) for work in (self._receive, self._send_heartbeats)]
        try:
            await race(*tasks)
        finally:
            for probe in self._probes:
                probe.cancel()
        try:
            return next(task for task in tasks if not task.cancelled()).result()
        except LinkClosed as closed:
            return closed.message

    async def _send_heartbeats(self, link: Link) -> NoReturn:
        while True:
            if why := link.distrust(self._clock.wall_ns()):
                await link.close(NORMAL, why)
            self._note_running()
            await link.send(self._heartbeat)
            await self._clock.sleep(HEARTBEAT_SECONDS)

    def _note_running(self) -> float:
        """Record the end of a stall, if there was one, and return the time."""
        now = self._clock.monotonic()
        if now - self._ran_at > _STALL_SECONDS:
            self._resumed_at = now
        self._ran_at = now
        return now

    async def _receive(self, link: Link) -> NoReturn:
        while True:
            request = await _next_request(link)
            if refusal := self._why_forbidden(request) or self._take_credit():
                reply = Reply(number=request.number, result=Result.LOCAL_ERROR, refusal=refusal)
                await link.send(reply.encode())
            else:
                probe = asyncio.create_task(self._probe(link, request))
                self._probes.add(probe)
                probe.add_done_callback(self._probes.discard)
            await asyncio.sleep(0)  # Buffered frames must not keep the election waiting.

    def _why_forbidden(self, request: Request) -> str:
        cluster = request.cluster
        address = request.address
        if why := self.scope.why_not(cluster):
            return f"the standby does not probe {cluster}: {why}"
        if not may_be_visible(address, self._allowed.of(cluster).networks):
            return f"{address} is no endpoint address that `networks` allows for {cluster}"
        if not may_probe(Port(port=request.port)):
            return f"probes skip port {request.port}"
        return ""

    def _take_credit(self) -> str:
        """Count a probe, or return the limit that it exceeds.

        The limits equal the leader's, for routine probes and suspicions together.
        """
        if len(self._probes) >= 2 * MOST_SOCKETS:
            return f"{len(self._probes)} probes are in flight, which is the limit"
        now = self._clock.monotonic()
        rate = 2 * self.scope.max_rate
        earned = (now - self._credited_at) * rate
        self._credit = min(self._credit + earned, rate * _BURST_SECONDS)
        self._credited_at = now
        if self._credit < 1:
            return f"requests exceed {rate:g} a second, twice the standby's probes.max_rate"
        self._credit -= 1
        return ""

    async def _probe(self, link: Link, request: Request) -> None:
        full = self.scope.full_handshake
        dial = thorough(self._dial) if request.thorough else with_handshake(self._dial, full=full)
        started = self._note_running()
        result, rtt = await dial(request.address, request.port, request.seconds)
        self._note_running()
        if result is Result.TIMEOUT and started < self._resumed_at:
            result = Result.LOCAL_ERROR
        with suppress(LinkClosed):
            await link.send(Reply(number=request.number, result=result, rtt=rtt).encode())


async def _next_request(link: Link) -> Request:
    """Return the next request. Anything else closes the link and raises :class:`LinkClosed`."""
    try:
        message = decode(await link.receive())
    except ProtocolError as error:
        why = error.message
    else:
        if isinstance(message, Request):
            return message
        why = malformed("a standby takes only probe requests").message
    await link.close(POLICY_VIOLATION, why)
    raise LinkClosed(POLICY_VIOLATION, why)
