"""Keeps a standby connected to the peer port of whichever agent holds the Lease."""

from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from math import inf

import structlog

from clusters.runtime.clock import Clock, race
from replicator.agent.leader.election import Leadership
from replicator.agent.standby_probes.standby import ProbeResponder
from replicator.errors import ReplicatorError
from replicator.gossip.transport.base import STANDBY_PATH, PeerRefusedError
from replicator.gossip.transport.dialer import TlsDialer

_DIAL_SECONDS = 3.0
_FIRST_RETRY_SECONDS = 0.25
_LONGEST_RETRY_SECONDS = 5.0
_WARN_SECONDS = 120.0
"""Longer than a takeover, and than kubelets need to give both pods a renewed certificate."""
_CURE = "let the agent pods reach each other on the peer port, with the same certificate"
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class LeaderConnection:
    """``port`` is this agent's own peer port: the agents of a cluster share their settings."""

    leadership: Leadership
    dialer: TlsDialer
    responder: ProbeResponder
    clock: Clock
    cluster: str
    port: int

    async def run(self) -> None:
        """Follow the Lease until cancelled. Cancellation never waits for the leader."""
        leadership = self.leadership
        while True:
            holder = leadership.holder
            host = leadership.elector.predecessor.address.rpartition(":")[0]
            replaced = leadership.until(partial(self._is_replaced, holder))
            if host and holder not in {"", leadership.me}:
                await race(replaced, self._stay_connected(f"https://{host}:{self.port}"))
            else:
                await replaced

    def _is_replaced(self, holder: str) -> bool:
        return self.leadership.holder != holder

    async def _stay_connected(self, url: str) -> None:
        clock = self.clock
        delay = _FIRST_RETRY_SECONDS
        warn_at = clock.monotonic() + _WARN_SECONDS
        while True:
            try:
                fault, connected_seconds = await self._connect(url)
            except Exception:  # noqa: BLE001 - a defect here must not cost the cluster its standby
                _log.exception("link_handler_failed", peer=self.cluster)
                fault = ""
                connected_seconds = 0.0
            lasted = connected_seconds > _LONGEST_RETRY_SECONDS
            if lasted or not fault:
                warn_at = clock.monotonic() + _WARN_SECONDS
            elif clock.monotonic() >= warn_at:
                _log.warning("standby_not_connected", why=fault, cure=_CURE)
                warn_at = inf
            delay = _FIRST_RETRY_SECONDS if lasted else min(2 * delay, _LONGEST_RETRY_SECONDS)
            await clock.sleep(delay)

    async def _connect(self, url: str) -> tuple[str, float]:
        """Serve one link. Return the fault that prevented or ended it, and how long it lasted."""
        if self.responder.scope.disabled:
            return "", 0.0
        try:
            link = await self.dialer.dial(url, self.cluster, _DIAL_SECONDS, STANDBY_PATH)
        except PeerRefusedError as error:
            # A leader that is shutting down, or has become a standby, responds with 404.
            return "" if error.status == HTTPStatus.NOT_FOUND else error.message, 0.0
        except ReplicatorError as error:
            return error.message, 0.0
        began = self.clock.monotonic()
        try:
            return await self.responder.serve(link), self.clock.monotonic() - began
        finally:
            # A closing handshake with a frozen leader would delay the takeover.
            link.abort("the standby is leaving")
            await link.close()
