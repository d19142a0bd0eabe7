"""The process lifecycle under leader election: standby first, then leader.

A standby runs the election and probes for the leader, with no peers, watches or writes. It is ready
once a leader exists, returns 503 to peers and reports "standby" in ``status``. On acquiring the
Lease it builds the agent. When the Lease names another holder it exits, and its supervisor restarts
it. One health listener serves all these phases, so that a starting leader does not look dead.
"""

import asyncio
import contextlib
import random
from collections.abc import Awaitable, Callable, Mapping
from functools import partial

import structlog

from clusters.errors import ClusterUnavailableError
from clusters.lease.election import Elector
from clusters.lease.store import LeaseStore
from clusters.runtime.clock import Clock, race
from clusters.runtime.problem import Code
from replicator.address import Address
from replicator.agent.expiry_notices import ExpiryNotices
from replicator.agent.failover import ProbeSettings
from replicator.agent.leader.check import ask_leader, own_contact
from replicator.agent.leader.election import Ask, Leadership
from replicator.agent.leader.labels import LEADER, STANDBY, LabelPod, Roles
from replicator.agent.standby_probes.connection import LeaderConnection
from replicator.agent.standby_probes.standby import ProbeResponder
from replicator.agent.start_steps import LISTENERS, start_step
from replicator.config import Config
from replicator.daemon.build import Parts, build, new_instance, unless
from replicator.daemon.run import run
from replicator.daemon.surroundings import PRODUCTION, Surroundings
from replicator.errors import TransportError
from replicator.gossip.transport.admission import STANDING_BY
from replicator.gossip.transport.base import Admit, Dialer, Link, Listener
from replicator.gossip.transport.dialer import TlsDialer
from replicator.gossip.transport.listener import TlsListener
from replicator.gossip.transport.overload.load import Load
from replicator.gossip.transport.tls import LiveTls
from replicator.reports.api.listeners import HealthServer
from replicator.reports.views.standby import StandByViews

_RELEASE_SECONDS = 1.0
_GRACE_SECONDS = 1.0
_RETRY_SECONDS = 1.0
_DENIED = frozenset({"api_forbidden", "api_unauthorized"})
_log = structlog.get_logger()

type Listen = Callable[[Admit, Load], Listener]
"""Creates the peer listener, given the final admission check and the agent's load."""


class LeaseLostError(TransportError):
    """The agent lost leadership and must restart. This is not a defect."""

    code: Code = "lease_lost"


class Lifecycle:
    """Runs a process as a standby and then as the leader."""

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        config: Config,
        clock: Clock,
        rng: random.Random,
        tls: LiveTls,
        lease: LeaseStore,
        label: LabelPod,
        ask: Ask | None = None,
        *,
        surroundings: Surroundings = PRODUCTION,
    ) -> None:
        """``ask`` replaces the HTTP request with which a standby asks the leader."""
        self._config = config
        self._clock = clock
        self._rng = rng
        self._tls = tls
        self._surroundings = surroundings
        elector = Elector(new_instance(rng), config.lease.timing)
        self.leadership = Leadership(
            lease,
            elector,
            clock,
            ask or partial(ask_leader, elector.me),
            lambda: tls.is_out_of_date,
        )
        self._roles = Roles(self.leadership, label, clock)
        self._views = StandByViews(config, clock, self.leadership, tls)
        self._health: HealthServer | None = None
        self.parts: Parts | None = None
        """The agent's components, once this process leads."""

    async def run(
        self,
        listen: Listen,
        dialer: Dialer,
        stop: asyncio.Event,
        environ: Mapping[str, str],
        reload: Callable[[], Config] | None = None,
    ) -> None:
        """Run until ``stop`` is set, then release the Lease.

        Raises :class:`LeaseLostError` if leadership is lost. Errors from
        :func:`~replicator.daemon.build.build` propagate, except those of an API server outage.
        """

        async def live() -> None:
            probe = partial(self._probe_for_leader, dialer, environ, reload)
            term = await self._stand_by(listen, stop, probe)
            if term is not None and not stop.is_set():
                self.parts = await unless(stop, self._build(term, environ, reload))
            if self.parts is not None:
                links = self.parts.agent.links
                listener = listen(links.admit, links.load)
                if isinstance(listener, TlsListener):
                    listener.on_standby = self.parts.standby_dial.serve
                work = run(self.parts, listener, dialer, stop, self._health)
                await _first(work, self._roles.show(LEADER))

        async with contextlib.AsyncExitStack() as stack:
            address: Address | None = self._config.health
            if address is not None:
                self._health = HealthServer(self._views, address, self.leadership.answer)
                async with start_step(LISTENERS, self._clock, stop.is_set):
                    await self._health.start()
                stack.push_async_callback(self._health.stop)
                address = self._health.address
            self.leadership.elector.contact = own_contact(address, environ)
            election = asyncio.create_task(self.leadership.run())
            try:
                await _first(live(), asyncio.shield(election))
            finally:
                await self.leadership.release(0 if election.done() else _RELEASE_SECONDS)
                election.cancel()
                await asyncio.gather(election, return_exceptions=True)
        if self.leadership.elector.deposed and not stop.is_set():
            holder = self.leadership.holder or "nobody"
            message = f"lost the Lease of {self._config.cluster} (last holder: {holder})"
            raise LeaseLostError(message, cure="restart this agent; it rejoins as a standby")

    async def _stand_by(
        self, listen: Listen, stop: asyncio.Event, probe: Callable[[], Awaitable[None]]
    ) -> int | None:
        """Wait for leadership and return the term number, or None if stopped first."""
        serving = self._surroundings.serving(self._views, self._config, self._health)
        async with contextlib.AsyncExitStack() as stack:
            # The election is already running, so this agent can win it while a listener hangs.
            async with start_step(
                LISTENERS, self._clock, lambda: self.leadership.leads or stop.is_set()
            ):
                await stack.enter_async_context(serving)
            listener = listen(lambda _: STANDING_BY, Load())
            await listener.start(_no_link)
            _log.info("standing_by", instance=self.leadership.me)
            try:
                won = asyncio.ensure_future(self.leadership.won())
                keep = self._views.defects.keep
                notices = ExpiryNotices(self._tls.date_problems, self._clock)
                duties = (
                    self._roles.show(STANDBY),
                    keep("reloading certificates", partial(self._tls.run, self._clock)),
                    keep("announcing expiry dates", notices.run),
                    keep("probing for the leader", probe),
                )
                await race(won, stop.wait(), *duties)
            finally:
                await listener.stop(_GRACE_SECONDS)
        return None if won.cancelled() else won.result()

    async def _probe_for_leader(
        self, dialer: Dialer, environ: Mapping[str, str], reload: Callable[[], Config] | None
    ) -> None:
        """Send the probes that the leader requests, until cancelled."""
        if not isinstance(dialer, TlsDialer):  # A simulation injects ``second_dial`` instead.
            await asyncio.Event().wait()
            return
        config = self._config
        clock = self._clock
        responder = ProbeResponder(
            clock,
            self._surroundings.dial,
            ProbeSettings(config, environ, reload).scope,
            config.allowed,
            environ.get("NODE_NAME", ""),
        )
        await LeaderConnection(
            self.leadership, dialer, responder, clock, config.cluster, config.listen.port
        ).run()

    async def _build(
        self, term: int, environ: Mapping[str, str], reload: Callable[[], Config] | None
    ) -> Parts:
        """Build the agent, and try again for as long as the API server is unavailable."""
        elector = self.leadership.elector
        grounds = elector.grounds._asdict()
        _log.info("lease_acquired", term=term, predecessor=elector.predecessor.pod, **grounds)
        while True:
            try:
                return await build(
                    self._config,
                    self._clock,
                    self._rng,
                    self._tls,
                    environ,
                    term=(self.leadership, term),
                    reload=reload,
                    surroundings=self._surroundings,
                )
            except ClusterUnavailableError as error:
                if error.code in _DENIED and await self.leadership.verify(_RETRY_SECONDS):
                    raise
                _log.warning("start_delayed", code=error.code, why=str(error))
            await self._clock.sleep(_RETRY_SECONDS)


async def _first(*works: Awaitable[None]) -> None:
    """Run ``works`` until one of them ends, and propagate its exception."""
    tasks = [asyncio.ensure_future(work) for work in works]
    await race(*tasks)
    for task in tasks:
        if not task.cancelled():
            task.result()


async def _no_link(_: Link) -> None:
    """Do nothing: a standby rejects every peer before a link is established."""
