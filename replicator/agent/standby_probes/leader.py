"""The leader's end of the channel: a dialer whose probes leave from a standby's node."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from math import inf

import structlog

from clusters.runtime.clock import Clock, Deadline, Timer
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
from replicator.failover.probing.dialer import RemoteDial, longest_seconds
from replicator.failover.probing.latency import LONGEST_TIMEOUT
from replicator.failover.probing.prober import MOST_SOCKETS
from replicator.failover.probing.result import Result
from replicator.gossip.protocol.identity import read_certificate
from replicator.gossip.transport.base import NORMAL, Link, LinkClosed
from replicator.gossip.transport.log_limiter import LogRateLimiter
from replicator.gossip.transport.tls import LiveTls

_HUNG_SECONDS = 3 * HEARTBEAT_SECONDS
"""A standby without a heartbeat for this long gets no requests. It is less than a probe timeout."""
_GONE_SECONDS = 30.0
"""The link is kept much longer, because an impaired node may be unable to accept another."""
_NO_RESULT = Result.LOCAL_ERROR, 0.0
_log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class _Standby:
    link: Link
    node: str = ""
    responsive_since: float = inf
    hang_timer: Timer | None = None
    pending: dict[int, asyncio.Future[tuple[Result, float]]] = field(default_factory=dict)

    def heard(self, heartbeat: Heartbeat, clock: Clock) -> None:
        self.node = heartbeat.node
        self.responsive_since = min(self.responsive_since, clock.monotonic())
        if self.hang_timer is not None:
            self.hang_timer.cancel()
        self.hang_timer = clock.call_later(_HUNG_SECONDS, self.give_up)

    def give_up(self) -> None:
        """End the pending requests, and take no more until the next heartbeat."""
        self.responsive_since = inf
        for number in self.pending:
            self.finish(number, _NO_RESULT)

    def finish(self, number: int, outcome: tuple[Result, float]) -> None:
        future = self.pending.get(number)
        if future is not None and not future.done():
            future.set_result(outcome)


class StandbyDial(RemoteDial):
    """Has a standby send each probe. The result is ``LOCAL_ERROR`` if none can."""

    def __init__(
        self, clock: Clock, tls: LiveTls, node: str, cluster_of: Callable[[str, int], str | None]
    ) -> None:
        """``node`` is the leader's. ``cluster_of`` finds the owner of a probed address and port."""
        self._clock = clock
        self._tls = tls
        self.node = node
        self._accompanied_at = clock.monotonic()
        self._cluster_of = cluster_of
        self._standbys: list[_Standby] = []
        self._numbers = count()
        self._log_limiter = LogRateLimiter()

    @property
    def standby_node(self) -> str | None:
        """The node of the standby in use: empty if it is unknown, None without a standby."""
        standby = self._choose()
        return None if standby is None else standby.node

    @property
    def seconds_alone(self) -> float:
        """The time since a standby was last heard that is not known to be on the leader's node."""
        return self._clock.monotonic() - self._accompanied_at

    def _choose(self) -> _Standby | None:
        """Prefer another node, then the steadiest standby, so that results come from one place."""
        return min(
            (standby for standby in self._standbys if standby.responsive_since < inf),
            key=lambda standby: (standby.node == self.node, standby.responsive_since),
            default=None,
        )

    async def __call__(
        self, address: str, port: int, seconds: float, *, thoroughly: bool = False
    ) -> tuple[Result, float]:
        """Implement :data:`~replicator.failover.probing.dialer.Dial`."""
        standby = self._choose()
        if standby is None or len(standby.pending) >= 2 * MOST_SOCKETS:
            return _NO_RESULT
        if (cluster := self._cluster_of(address, port)) is None:
            return _NO_RESULT
        request = Request(
            number=next(self._numbers),
            cluster=cluster,
            address=address,
            port=port,
            seconds=min(seconds, LONGEST_TIMEOUT),
            thorough=thoroughly,
        )
        patience = longest_seconds(seconds, thoroughly=thoroughly) + _HUNG_SECONDS
        outcome = standby.pending[request.number] = asyncio.Future[tuple[Result, float]]()
        try:
            async with Deadline(self._clock, self._clock.monotonic() + patience):
                await standby.link.send(request.encode())
                return await outcome
        except LinkClosed, TimeoutError:
            return _NO_RESULT
        finally:
            del standby.pending[request.number]

    async def serve(self, link: Link) -> None:
        """Use a link from an agent of this cluster until it ends."""
        standby = _Standby(link)
        self._standbys.append(standby)
        try:
            reason = await self._receive(standby)
            code = NORMAL
        except TimeoutError:
            code = NORMAL
            reason = "silent"
        except ProtocolError as error:
            self._warn("standby_message_rejected", str(error))
            code = POLICY_VIOLATION
            reason = error.message
        finally:
            self._standbys.remove(standby)
            standby.give_up()
        await link.close(code, reason)

    async def _receive(self, standby: _Standby) -> str:
        """Read messages until the standby's certificate is no longer trusted, and return why."""
        clock = self._clock
        async with Deadline(clock, clock.monotonic() + _GONE_SECONDS) as deadline:
            while True:
                match decode(await standby.link.receive()):
                    case Heartbeat() as heartbeat:
                        if why := self._distrust(standby.link):
                            return why
                        if standby.hang_timer is None:
                            _log.info("standby_connected", node=heartbeat.node)
                        standby.heard(heartbeat, clock)
                        if not heartbeat.node or heartbeat.node != self.node:
                            self._accompanied_at = clock.monotonic()
                        deadline.move(clock.monotonic() + _GONE_SECONDS)
                    case Reply() as reply:
                        if reply.refusal:
                            self._warn("standby_refused_probe", reply.refusal)
                        standby.finish(reply.number, (reply.result, reply.rtt))
                    case _:
                        raise malformed("only the leader requests probes")
                await asyncio.sleep(0)  # Buffered frames must not keep other tasks waiting.

    def _distrust(self, link: Link) -> str | None:
        """Also reject a replaced key, which may have been stolen: results move traffic."""
        theirs, ours = read_certificate(link.peer_certificate), self._tls.credentials.chain[0]
        older = theirs.not_valid_before_utc < ours.not_valid_before_utc
        if older and theirs.public_key() != ours.public_key():
            return "the leader has a newer key"
        return link.distrust(self._clock.wall_ns())

    def _warn(self, event: str, why: str) -> None:
        if self._log_limiter.due(event, self._clock.monotonic()):
            _log.warning(event, why=why)
