"""A deterministic in-memory transport with network partitions.

Frames have the real size limits, and a sender waits when ``HIGH_WATER`` bytes are in flight. A
partition buffers frames, as TCP does, and delivers them when it heals. Dials fail immediately while
either direction is cut.
"""

import asyncio
from collections import Counter, deque

from replicator.errors import RefusedError, TransportError
from replicator.gossip.protocol.fields import FRAME_LIMIT
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.transport.admission import (
    DRAINING,
    body_of,
    error_from,
    headers_of,
    judge,
    own_headers,
)
from replicator.gossip.transport.base import (
    GOING_AWAY,
    HIGH_WATER,
    NORMAL,
    TOO_BIG,
    Admit,
    Link,
    LinkClosed,
    OnLink,
)
from replicator.gossip.transport.listener import supervise
from replicator.gossip.transport.overload.link_limiter import Bounds, LinkLimiter


def admit_all(_: PeerIdentity) -> None:
    """Accept every peer."""


class _Pipe:
    """One direction of one link."""

    def __init__(self, network: MemoryNetwork, source: str, target: str) -> None:
        self.network, self.source, self.target = network, source, target
        self.frames: deque[bytes] = deque()
        self.waiting = 0
        self.changed = asyncio.Event()

    def wake(self) -> None:
        """Wake the tasks that wait at either end."""
        self.changed.set()
        self.changed = asyncio.Event()

    @property
    def open(self) -> bool:
        """Whether frames can pass."""
        return not self.network.is_cut(self.source, self.target)


class MemoryLink:
    """:class:`~replicator.gossip.transport.base.Link` in memory."""

    def __init__(
        self,
        identity: PeerIdentity,
        outgoing: _Pipe,
        incoming: _Pipe,
        *,
        dialled: bool,
        max_frame: int,
    ) -> None:
        self.identity = identity
        self.peer_certificate = b""
        self.expires_ns: int | None = None
        """When the peer's certificate expires, in Unix nanoseconds."""
        self.dialled = dialled
        self.bytes_sent = 0
        self.bytes_received = 0
        self.other: MemoryLink | None = None
        self._out, self._in = outgoing, incoming
        self._max_frame = max_frame
        self._end: LinkClosed | None = None
        self._last: LinkClosed | None = None
        """How the peer closed the link. It is reported after the pending frames."""

    def distrust(self, wall_ns: int) -> str | None:
        over = self.expires_ns is not None and wall_ns > self.expires_ns
        return "certificate_expired" if over else None

    async def send(self, *frames: bytes) -> None:
        for frame in frames:
            await self._send(frame)

    async def _send(self, frame: bytes) -> None:
        if len(frame) > self._max_frame:
            message = f"a frame of {len(frame)} bytes is above the limit of {self._max_frame}"
            raise ValueError(message)
        self._raise_if_over()
        self._out.frames.append(frame)
        self._out.waiting += len(frame)
        self.bytes_sent += len(frame)
        self._out.wake()
        await asyncio.sleep(0)
        while self._out.waiting > HIGH_WATER:
            self._raise_if_over()
            await self._out.changed.wait()

    def _raise_if_over(self) -> None:
        over = self._end
        if over is None and self._in.open:
            over = self._last
        if over is not None:
            raise over

    async def receive(self) -> bytes:
        while self._end is None:
            if self._in.open and self._in.frames:
                return await self._take(self._in.frames.popleft())
            if self._in.open and self._last is not None:
                self._end = self._last
                break
            await self._in.changed.wait()
        raise self._end

    async def _take(self, frame: bytes) -> bytes:
        self._in.waiting -= len(frame)
        self._in.wake()
        if len(frame) > self._max_frame:
            await self.close(TOO_BIG, "frame above the limit")
            raise self._end or LinkClosed(TOO_BIG, "")
        self.bytes_received += len(frame)
        return frame

    async def close(self, code: int = NORMAL, reason: str = "") -> None:
        self._finish(LinkClosed(code, reason))

    def sever(self) -> None:
        """Reset both ends, and drop the frames in flight."""
        for link in (self, self.other):
            if link is not None:
                link.lose()

    def lose(self) -> None:
        """Reset this end."""
        self._in.frames.clear()
        self._finish(LinkClosed(None, "the peer is gone"))

    def peer_closed(self, end: LinkClosed) -> None:
        """Record that the peer closed the link. Its earlier frames are still delivered."""
        self._last = self._last or end

    def _finish(self, end: LinkClosed) -> None:
        if self._end is None:
            self._end = end
            if self.other is not None:
                self.other.peer_closed(end)
        self._out.wake()
        self._in.wake()

    def wake(self) -> None:
        """Wake the receiver after a partition heals."""
        self._in.wake()

    def over(self) -> bool:
        """Return whether this end is closed."""
        return self._end is not None


class MemoryListener:
    """:class:`~replicator.gossip.transport.base.Listener` in memory."""

    def __init__(
        self,
        network: MemoryNetwork,
        identity: PeerIdentity,
        port: int,
        admit: Admit,
        bounds: Bounds,
    ) -> None:
        self._network = network
        self._port = port
        self.identity = identity
        self.admit = admit
        self.door = LinkLimiter(bounds)
        self.draining = False
        self.on_link: OnLink | None = None
        self._running: dict[asyncio.Task[None], MemoryLink] = {}

    @property
    def address(self) -> tuple[str, int]:
        return "memory", self._port

    async def start(self, on_link: OnLink) -> None:
        self.on_link = on_link
        self._network.listeners[self._port] = self

    def drain(self) -> None:
        self.draining = True

    def take(self, link: MemoryLink) -> None:
        """Run ``on_link`` for a new link."""
        task = asyncio.create_task(self._run(link))
        self._running[task] = link
        task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        self.door.give_back(self._running.pop(task).identity.cluster)

    async def _run(self, link: MemoryLink) -> None:
        assert self.on_link is not None
        await supervise(self.on_link, link)

    async def stop(self, grace: float) -> None:
        self.drain()
        running = list(self._running.items())
        for _, link in running:
            await link.close(GOING_AWAY, "shutting down")
        tasks = [task for task, _ in running]
        if tasks:
            _, stuck = await asyncio.wait(tasks, timeout=grace * 0.9)
            for task in stuck:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        self._network.listeners.pop(self._port, None)


class MemoryDialer:
    """:class:`~replicator.gossip.transport.base.Dialer` in memory."""

    def __init__(self, network: MemoryNetwork, identity: PeerIdentity) -> None:
        self._network = network
        self._identity = identity

    async def dial(self, url: str, cluster: str, timeout: float) -> Link:  # noqa: ASYNC109 - see base
        del timeout
        await asyncio.sleep(0)
        network, own = self._network, self._identity
        network.dials[own.cluster, cluster] += 1
        listener = network.listeners.get(int(url.rpartition(":")[2]))
        peer = f"{cluster} at {url}"
        if listener is None or not network.can_dial(own.cluster, listener.identity.cluster):
            raise TransportError(f"{peer} cannot be reached", cure="heal the network")
        if listener.identity.trust_domain != own.trust_domain:
            message = f"{peer} is of clusterset {listener.identity.trust_domain}"
            raise RefusedError(message, cure="correct the url", code="clusterset_mismatch")
        if listener.identity.cluster != cluster:
            message = f"expected {peer}, but the certificate identifies {listener.identity.cluster}"
            raise RefusedError(message, cure="correct the url", code="identity_mismatch")
        headers = own_headers(own.trust_domain, own.cluster)
        refusal = DRAINING if listener.draining else None
        refusal = refusal or judge(
            own, headers, listener.identity, own.trust_domain, listener.admit
        )
        refusal = refusal or listener.door.take(own.cluster)
        if refusal is not None:
            raise error_from(refusal.status, headers_of(refusal), body_of(refusal), peer)
        ours, theirs = network.pair(own, listener.identity)
        listener.take(theirs)
        return ours


class MemoryNetwork:
    """All links of one test."""

    def __init__(self, *, max_frame: int = FRAME_LIMIT) -> None:
        self.listeners: dict[int, MemoryListener] = {}
        self.expiries: dict[str, int] = {}
        """The expiry of each cluster's certificate on new links, in Unix nanoseconds."""
        self.dials = Counter[tuple[str, str]]()
        """Dial attempts by (source, target)."""
        self._max_frame = max_frame
        self._ports = 0
        self._cut: set[tuple[str, str]] = set()
        self._firewalls: set[tuple[str, str]] = set()
        self._links: list[MemoryLink] = []

    def listener(
        self, identity: PeerIdentity, admit: Admit = admit_all, bounds: Bounds | None = None
    ) -> MemoryListener:
        """Return a listener at ``https://memory:PORT``."""
        self._ports += 1
        return MemoryListener(self, identity, self._ports, admit, bounds or Bounds())

    def dialer(self, identity: PeerIdentity) -> MemoryDialer:
        return MemoryDialer(self, identity)

    def is_cut(self, source: str, target: str) -> bool:
        return (source, target) in self._cut

    def can_dial(self, source: str, target: str) -> bool:
        both = {(source, target), (target, source)}
        return not (both & self._cut) and (source, target) not in self._firewalls

    def cut(self, one: str, other: str, *, one_way: bool = False) -> None:
        """Buffer the frames between two clusters, or only from ``one`` to ``other``."""
        self._cut |= {(one, other)} if one_way else {(one, other), (other, one)}

    def heal(self, one: str, other: str) -> None:
        """End a partition, and deliver the buffered frames first."""
        self._cut -= {(one, other), (other, one)}
        for link in self._links:
            link.wake()

    def firewall(self, source: str, target: str, *, up: bool = True) -> None:
        """Block new dials from ``source`` to ``target``. Existing links stay open."""
        (self._firewalls.add if up else self._firewalls.discard)((source, target))

    def sever(self, one: str, other: str) -> None:
        """Reset all links between two clusters."""
        for link in list(self._links):
            if link.other is not None and {link.identity.cluster, link.other.identity.cluster} == {
                one,
                other,
            }:
                link.sever()

    def pair(
        self, dialling: PeerIdentity, listening: PeerIdentity
    ) -> tuple[MemoryLink, MemoryLink]:
        """Create a link and return both ends."""
        there = _Pipe(self, dialling.cluster, listening.cluster)
        back = _Pipe(self, listening.cluster, dialling.cluster)
        limit = self._max_frame
        ours = MemoryLink(listening, there, back, dialled=True, max_frame=limit)
        theirs = MemoryLink(dialling, back, there, dialled=False, max_frame=limit)
        ours.other, theirs.other = theirs, ours
        theirs.expires_ns = self.expiries.get(dialling.cluster)
        ours.expires_ns = self.expiries.get(listening.cluster)
        self._links = [link for link in self._links if not link.over()]
        self._links += [ours, theirs]
        return ours, theirs
