"""Runs peer links: a reader and a writer task per link, and a dial task per configured peer.

The replica decides which frames to send, and :mod:`replicator.agent.redial` when to retry. Dialling
never gives up and resolves the host name on each attempt. A link is closed and redialled when the
peer's certificate is no longer trusted.
"""

import asyncio
import random
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field
from urllib.parse import urlsplit

import structlog

from clusters.runtime.clock import Clock, give_way, race
from clusters.runtime.lookups import lookup_seconds
from clusters.runtime.pacer import Pacer
from clusters.runtime.threads import HANG_SECONDS
from replicator.agent.redial import REDIAL_SECONDS, Redial
from replicator.agent.storage.recorder import Recorder
from replicator.config import Peer
from replicator.errors import RefusedError, ReplicatorError, TransportError
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.replication.effects import Effect
from replicator.gossip.replication.replica import Replica
from replicator.gossip.replication.topology import Overlay
from replicator.gossip.transport.admission import OVERLOADED, STANDING_BY, refused
from replicator.gossip.transport.base import (
    NORMAL,
    Dialer,
    ForeignServerError,
    Link,
    LinkClosed,
    NameLookupError,
    PeerRefusedError,
    Refusal,
)
from replicator.gossip.transport.dial_errors import CURE_NAME_SERVERS
from replicator.gossip.transport.listener import supervise
from replicator.gossip.transport.log_limiter import LogRateLimiter
from replicator.gossip.transport.overload.cpu_shares import CpuShares
from replicator.gossip.transport.overload.load import Load

_TURN_BYTES = 12 * 1024
"""A link gives way to other work after reading this much, which is about one snapshot chunk.

Live changes are small, so those that queued behind a snapshot are read in a single turn.
"""
_MIN_FRAME_BYTES = 512
"""Smaller frames count as this size, because each may need a signature check."""
_REVIEW_SECONDS = 2.0
_SLOW_LOOKUP_SECONDS = 1.0
CERTIFICATES_SECONDS = 60.0
"""Interval between revalidations of connected peers' certificates."""
MOST_TOLD = 20
"""Maximum number of link events logged per cluster in ten minutes."""
_log = structlog.get_logger()


@dataclass(slots=True)
class PeerStatus:
    """The connection status of a configured peer."""

    peer: Peer
    redial: Redial
    state: str = "never_connected"
    connected_once: bool = False
    error: ReplicatorError | None = None
    dialled: bool = False
    """Whether an outbound link is open."""
    rest_until: float = 0.0
    """Earliest time of the next dial."""

    def obstacle(self) -> ReplicatorError | None:
        """Return why there is no link: a rejection, a lookup that hangs, or the last error."""
        host = urlsplit(self.peer.url).hostname or ""
        other_error = None if isinstance(self.error, NameLookupError) else self.error
        # A resolver that is merely slow must not hide what the last dial has found.
        patience = _SLOW_LOOKUP_SECONDS if other_error is None else HANG_SECONDS
        if self.state == "refused" or lookup_seconds(host) < patience:
            return self.error
        message = f"the DNS lookup of {host} has been waiting for over {patience:.0f} s"
        if other_error is not None:
            message += f"; before that, {other_error.message}"
        return NameLookupError(message, cure=CURE_NAME_SERVERS)


@dataclass(slots=True)
class _Running:
    link: Link
    wake: asyncio.Event = field(default_factory=asyncio.Event)
    closing: tuple[int, str] | None = None


def _reason_of(ends: Iterable[asyncio.Future[None]]) -> str:
    """Return why a link's tasks ended, re-raising any error other than ``LinkClosed``.

    A TaskGroup would also propagate errors, but creates a reference cycle that retains the link.
    """
    errors = [error for end in ends if not end.cancelled() and (error := end.exception())]
    for error in errors:
        if not isinstance(error, LinkClosed):
            raise error
    return str(errors[0]) if errors else "closed"


class Links:
    """All links of one agent."""

    def __init__(
        self,
        replica: Replica,
        recorder: Recorder,
        clock: Clock,
        rng: random.Random,
        perform: Callable[[list[Effect]], None],
        others: Collection[str] = (),
    ) -> None:
        """``perform`` executes the replica's effects and must not block.

        ``others`` are the candidate clusters. The overlay dials all of them or a mix of near and
        far ones.
        """
        self._replica = replica
        self._recorder = recorder
        self._clock = clock
        self._rng = rng
        self._perform = perform
        self._running: dict[int, _Running] = {}
        self.peers: dict[str, PeerStatus] = {}
        self._links_changed = asyncio.Event()
        self.draining = False
        self.overlay = Overlay(replica.me.cluster, others)
        self.load = Load()
        self._pacer = Pacer(clock)
        self.shares = CpuShares()
        self._log_limiter = LogRateLimiter()
        self._overlay_changed = asyncio.Event()
        self._review_at = self._certificates_at = 0.0

    def wake(self, number: int) -> None:
        """Wake the writer of session ``number``."""
        running = self._running.get(number)
        if running is not None:
            running.wake.set()

    def close(self, number: int, code: int, reason: str) -> None:
        """Flush the pending frames of session ``number``, then close it."""
        running = self._running.get(number)
        if running is not None:
            running.closing = running.closing or (code, reason)
            running.wake.set()

    def link_of(self, number: int) -> Link | None:
        """Return a session's link, or None if it has closed."""
        running = self._running.get(number)
        return None if running is None else running.link

    def connected(self, cluster: str) -> bool:
        """Return whether a session with ``cluster`` has received its hello."""
        sessions = self._replica.sessions.values()
        return any(session.cluster == cluster and session.peer is not None for session in sessions)

    def is_left_out(self, cluster: str) -> bool:
        """Return whether the overlay leaves out a configured peer, whose link may then be down."""
        is_needed = cluster in self.overlay.chosen or cluster == self._replica.me.cluster
        return cluster in self.peers and not is_needed

    def round_trips(self) -> dict[str, float]:
        """Return the round-trip time in seconds of each cluster whose link has measured one."""
        sessions = self._replica.sessions.values()
        return {session.cluster: session.rtt_ns * 1e-9 for session in sessions if session.rtt_ns}

    def clusters_by_link(self) -> dict[int, str]:
        """Return the cluster of each link, by a number that no later link has."""
        return {number: session.cluster for number, session in self._replica.sessions.items()}

    def admit(self, peer: PeerIdentity) -> Refusal | None:
        """Return the reason to reject an inbound peer before the WebSocket upgrade, if any."""
        decisions = self._replica.decisions
        if decisions.forgotten(peer.cluster):
            return refused(decisions.refusal(peer.cluster))
        known = peer.cluster == self._replica.me.cluster or self.connected(peer.cluster)
        known = known or peer.cluster in self.peers
        return OVERLOADED if self.load.shedding and not known else None

    def review(self, others: Collection[str], *, settled: bool = True) -> None:
        """Periodically reselect the peers to dial and close links that are no longer needed.

        Reselection waits until the agent may publish (``settled``) and has published its first
        head, which depends on the initially selected peers.
        """
        now = self._clock.monotonic()
        own = self._replica.own
        self._check_certificates(now)
        if now < self._review_at or not settled or own.head is None:
            return
        self._review_at = now + _REVIEW_SECONDS
        previous = self.overlay.chosen
        sessions = self._replica.sessions.values()
        failed = (name for name, status in self.peers.items() if status.error is not None)
        lost = {name for name in failed if not self.connected(name)}
        for number in self.overlay.review(others, sessions, lost):
            self.close(number, NORMAL, "not needed")
        if self.overlay.chosen != previous:
            self._overlay_changed.set()
            self._overlay_changed = asyncio.Event()

    def judge_anew(self) -> None:
        """Revalidate all links and redial immediately, after the credentials have changed."""
        self._certificates_at = 0.0
        for status in self.peers.values():
            status.rest_until = 0.0
        self._wake_dialers()

    def _check_certificates(self, now: float) -> None:
        """Close the links whose peer certificate is no longer trusted."""
        if now < self._certificates_at:
            return
        self._certificates_at = now + CERTIFICATES_SECONDS
        wall_ns = self._clock.wall_ns()
        for number, running in list(self._running.items()):
            reason = running.link.distrust(wall_ns)
            if reason is not None:
                self._perform(self._replica.end(number, reason, now))

    def _wake_dialers(self) -> None:
        self._links_changed.set()
        self._links_changed = asyncio.Event()

    async def serve(self, link: Link) -> None:
        """Run an established link until it ends. The caller closes it."""
        await self._serve(link)

    async def _serve(self, link: Link) -> bool:
        """Run a link and return whether it ended because one side rejected the other."""
        cluster = link.identity.cluster
        number, effects = self._replica.open_session(
            cluster, dialled=link.dialled, now=self._clock.monotonic()
        )
        running = self._running[number] = _Running(link)
        running.wake.set()
        reason = "closed"
        try:
            self._perform(effects)
            ends = (
                asyncio.ensure_future(self._read(number, link)),
                asyncio.ensure_future(self._write(number, running)),
            )
            await race(*ends)
            reason = _reason_of(ends)
        finally:
            del self._running[number]
            now = self._clock.monotonic()
            session = self._replica.sessions[number]
            rejected = session.rejected is not None
            status = self.peers.get(cluster)
            if status is not None and (session.keepalive_at or session.beat_heard_at) is not None:
                status.connected_once = True
                status.redial.linked(session.heard_at, session.rtt_ns * 1e-9, rejected=rejected)
                status.state = "connecting"
                status.error = None
            if status is not None and session.rejected is not None:
                status.state = "refused"
                status.error = session.rejected
            elif status is not None and self.is_left_out(cluster):
                status.state = "not_chosen"
                status.error = None
            elif status is not None and status.state == "not_chosen":
                status.state = "never_connected"
            self._perform(self._replica.close_session(number, now))
            self._wake_dialers()
        if not self.connected(cluster):  # do not log the closing of a duplicate link
            self._log_link_event("link_closed", cluster, reason=reason)
        return rejected

    def _log_link_event(self, event: str, cluster: str, **fields: str) -> None:
        """Log a link event, rate-limited because a link may flap indefinitely."""
        now = self._clock.monotonic()
        slots = range(1, MOST_TOLD + 1)
        slot = next((slot for slot in slots if self._log_limiter.due((cluster, slot), now)), None)
        if slot == MOST_TOLD:
            fields["more"] = (
                "further events are suppressed for a few minutes; see `replicator peers`"
            )
        if slot is not None:
            _log.info(event, peer=cluster, **fields)

    async def _read(self, number: int, link: Link) -> None:
        session = self._replica.sessions[number]
        opened = False
        size = 0
        while True:
            frame = await link.receive()
            await self._pacer.turn()
            now = self._clock.monotonic()
            wall_ns = self._clock.wall_ns()
            self._perform(self._replica.receive(number, frame, now, wall_ns))
            cluster = link.identity.cluster
            ended = self._clock.monotonic()
            if not opened and session.peer is not None and not session.closing:
                opened = True
                by = self._replica.me.cluster if link.dialled else cluster
                self._log_link_event("link_opened", cluster, dialled_by=by)
            if rest := self.shares.took(cluster, now, ended):
                await self._clock.sleep(rest)
            if (size := size + max(len(frame), _MIN_FRAME_BYTES)) > _TURN_BYTES:
                size = 0
                await give_way()
            await self._recorder.room()

    async def _write(self, number: int, running: _Running) -> None:
        session = self._replica.sessions[number]
        while True:
            await running.wake.wait()
            running.wake.clear()
            began = self._clock.monotonic()
            while frames := self._replica.pull(number):
                cluster = running.link.identity.cluster
                ended = self._clock.monotonic()
                rest = self.shares.took(cluster, began, ended)
                await running.link.send(*frames)
                if not (rest or session.ready or session.has_outbox):
                    break  # a yield and an empty pull would cost an event loop iteration
                await self._clock.sleep(rest)
                began = self._clock.monotonic()
            if running.closing is not None:
                code, reason = running.closing
                await running.link.close(code, reason)
                raise LinkClosed(code, reason)

    async def keep_dialled(self, peer: Peer, dialer: Dialer) -> None:
        """Maintain an inbound or outbound link to ``peer`` whenever the overlay selects it."""
        redial = Redial(self._clock.monotonic())
        status = self.peers[peer.cluster] = PeerStatus(peer, redial)
        async with asyncio.TaskGroup() as group:
            while not self.draining:
                if await self._wait_if_not_due(status):
                    continue
                link = await self._dial(status, dialer)
                if link is not None:
                    status.dialled = True
                    group.create_task(self._dialled(status, link))

    async def _wait_if_not_due(self, status: PeerStatus) -> bool:
        """Wait and return True if no dial is due; otherwise return False immediately."""
        cluster = status.peer.cluster
        now = self._clock.monotonic()
        if status.dialled or self.connected(cluster):
            await self._links_changed.wait()
        elif now < status.rest_until:
            await race(self._links_changed.wait(), self._clock.sleep(status.rest_until - now))
        elif self._replica.decisions.forgotten(cluster):
            await self._clock.sleep(REDIAL_SECONDS)
        elif self.is_left_out(cluster):
            status.state = "not_chosen"
            status.error = None
            await self._overlay_changed.wait()
        else:
            # A newly selected peer stays ``not_chosen``, and is no fault, until an attempt fails.
            return False
        return True

    async def _dial(self, status: PeerStatus, dialer: Dialer) -> Link | None:
        peer = status.peer
        now = self._clock.monotonic()
        try:
            link = await dialer.dial(peer.url, peer.cluster, status.redial.timeout)
        except ForeignServerError as error:
            self._failed(status, error, "refused")
            self._back_off(status, status.redial.delay_after_other_server(self._rng.random()))
        except RefusedError as error:
            if error.code == STANDING_BY.code:
                self._failed(status, error, None)
                self._back_off(status, status.redial.delay_after_standby(self._rng.random()))
                return None
            self._failed(status, error, "refused")
            if error.code == "certificate_refused":
                # The repair may be at the peer, which may have no way to dial this agent.
                self._back_off(status, status.redial.delay_after_no_answer(self._rng.random()))
                return None
            asked = error.retry_after if isinstance(error, PeerRefusedError) else None
            self._back_off(status, status.redial.delay_after_rejection(self._rng.random(), asked))
        except Exception as error:  # noqa: BLE001 - one peer must not crash the agent
            if not isinstance(error, ReplicatorError):
                _log.exception("dial_failed", peer=peer.cluster)
                error = TransportError(f"the dial failed: {error!r:.200}", code="dial_failed")
            self._failed(status, error, None)
            status.redial.failed(self._clock.monotonic() - now)
            self._back_off(status, status.redial.delay_after_no_answer(self._rng.random()))
        else:
            status.error = None
            return link
        return None

    def _back_off(self, status: PeerStatus, seconds: float) -> None:
        status.rest_until = self._clock.monotonic() + seconds

    async def _dialled(self, status: PeerStatus, link: Link) -> None:
        """Run an outbound link, then schedule the next dial."""
        began = self._clock.monotonic()
        rejected = True

        async def serve(link: Link) -> None:
            nonlocal rejected
            rejected = await self._serve(link)

        try:
            await supervise(serve, link)
        finally:
            status.dialled = False
            self._wake_dialers()
        jitter = self._rng.random()
        if rejected:
            self._back_off(status, status.redial.delay_after_rejection(jitter, None))
        elif self._clock.monotonic() - began < REDIAL_SECONDS:
            # Closed at once: a duplicate of a link the peer dialled.
            self._back_off(status, status.redial.delay_after_no_answer(jitter))
        else:
            self._back_off(status, status.redial.delay_after_lost_link(jitter))

    @staticmethod
    def _failed(status: PeerStatus, error: ReplicatorError, state: str | None) -> None:
        if status.error is None or status.error.code != error.code:
            _log.warning("peer_unreachable", peer=status.peer.cluster, why=str(error))
        status.error = error
        status.state = state or ("unreachable" if status.connected_once else "never_connected")
