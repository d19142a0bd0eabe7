"""The demo's four acts. Each waits for its effect on the clients and reports how long it took."""

from itertools import takewhile

from replicator.cli.console.output import write_file
from replicator.errors import CheckFailedError
from replicator.failover.probing.recovery import RECOVERY_SECONDS
from replicator.failover.routing.evaluation import FAILBACK_SECONDS
from replicator.lab.demo import picture
from replicator.lab.demo.clients import Client, moved_at
from replicator.lab.demo.stage import Stage, named
from replicator.lab.demo.workload import CART, zones_of
from replicator.lab.demo.world import READINESS_SECONDS
from replicator.lab.harness.relay import PLACES
from replicator.units import plural

_ACTS = ("pods die", "goes dark", "returns", "drain")
_CUES = (0.07, 0.22, 0.4, 0.85, 0.97)
"""The earliest start of each act, and of the end, as fractions of the planned duration."""
_DWELL = 0.05
"""The fraction of the planned duration for which each result stays before the next act."""
_TWO = 2
_NEXT_STEPS = (
    "Next, inject faults yourself: replicator demo --keep (or make demo ARGS=--keep)",
    "To install it on your clusters, see docs/getting-started/install.md.",
)


class Story:
    """One run of the acts. The first region loses its pods, and the second takes over."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._world = stage.world
        self._now = stage.clock.monotonic
        self._home, self._backup = stage.world.regions[:2]
        self._acts: list[float] = []
        self._results: list[str] = []

    async def run(self) -> None:
        """Play the acts and print the chart. Raise :class:`CheckFailedError` if an act fails."""
        stage = self._stage
        try:
            await stage.play(self._play(), self._chart)
        finally:
            stage.screen.say("", *picture.lines(self._chart()))
            if stage.plan.picture is not None:
                write_file(stage.plan.picture, picture.svg(self._chart(), _ACTS))
        stage.screen.say("", *self._results, "", *_NEXT_STEPS)

    def _chart(self) -> picture.Picture:
        stage = self._stage
        step = max(stage.plan.seconds * _CUES[-1], stage.seconds) / picture.COLUMNS
        return picture.picture(stage.clients, stage.began, step, self._acts)

    async def _play(self) -> None:
        for act in (self._pods_die, self._region_goes_dark, self._region_returns, self._drain):
            await self._pause()
            await act()
        await self._pause()
        if failed := self._failures(self._stage.clients[:-1]):
            raise CheckFailedError(f"{plural(failed, 'request')} failed during the drain")

    async def _pause(self) -> None:
        stage = self._stage
        seconds = stage.plan.seconds
        cue = _CUES[len(self._acts)] * seconds
        await stage.clock.sleep(max(cue - stage.seconds, _DWELL * seconds))

    def _begin(self, text: str) -> None:
        self._acts.append(self._now())
        self._stage.narrate(f"{len(self._acts)}. {text}", "bold")

    def _report(self, act: str, result: str, detail: str) -> None:
        self._results.append(f"{len(self._acts)}. {act:<19}{result}")
        self._stage.narrate(f"{result.capitalize()}. {detail}", "green")

    # ---- the acts ------------------------------------------------------------------------------

    async def _pods_die(self) -> None:
        home = self._home
        world = self._world
        self._begin(
            f"The pods in {PLACES[home]} ({home}) die. "
            f"Kubernetes takes {READINESS_SECONDS:g} s to notice."
        )
        await world.set_stopped([home])
        await self._failover("Pods die", self._stage.clients[:1], home)
        if len(world.regions) == _TWO:
            await world.set_stopped(zones_of(home)[1:])
            self._stage.narrate(
                "One pod restarts, because no third region could take over. "
                f"With min-ready 2, {PLACES[self._backup]} keeps serving too."
            )

    async def _region_goes_dark(self) -> None:
        backup = self._backup
        clients = await self._users_of_backup()
        self._begin(f"{PLACES[backup]} ({backup}) goes dark. Only probes can tell.")
        self._world.set_cut([backup])
        await self._failover("Region goes dark", clients, backup)
        await self._world.add_pods([(CART, backup, zones_of(backup)[0])])
        await self._stage.until(self._undivided, "the replicas did not diverge")
        self._stage.narrate(f"{PLACES[backup]} adds a pod while cut off, so the replicas differ.")

    async def _region_returns(self) -> None:
        stage = self._stage
        place = PLACES[self._backup]
        self._begin(f"{place} returns.")
        self._world.set_cut([])
        await stage.until(self._divided, "the replicas did not converge")
        self._report(
            "Region returns",
            f"replicas converged in {self._now() - self._acts[-1]:.1f} s",
            f"All digests are equal. Traffic waits until probes have passed for "
            f"{RECOVERY_SECONDS:.0f} s.",
        )
        await self._users_of_backup()
        stage.narrate(
            f"Clients use {place} again. To avoid flapping, the region that took over shares "
            f"their requests for a failback delay of {FAILBACK_SECONDS:.0f} s."
        )

    async def _drain(self) -> None:
        backup = self._backup
        clients = await self._users_of_backup()
        self._begin(f"An operator drains {PLACES[backup]}: replicator drain {backup}")
        await self._world.drain(backup)
        await self._failover("Drain", clients, backup, "traffic moved")

    # ---- measurements --------------------------------------------------------------------------

    async def _divided(self) -> str:
        digests = {status["digest"] for status in (await self._world.everyone()).values()}
        return f"there are {len(digests)} different digests" if len(digests) > 1 else ""

    async def _undivided(self) -> str:
        return "" if await self._divided() else "all digests are equal"

    async def _users_of_backup(self) -> list[Client]:
        """Wait until the clients that lack local pods use the second region, and return them."""
        stage = self._stage
        backup = self._backup
        clients = [
            client
            for client in stage.clients[:-1]
            if client.region == self._home or not self._world.endpoints(client.region, remote=False)
        ]

        async def absent() -> str:
            missing = (
                client.region for client in clients if backup not in stage.targets(client.region)
            )
            return next((f"the client in {region} does not use it" for region in missing), "")

        await stage.until(absent, f"traffic did not reach {backup}")
        return clients

    async def _failover(
        self, act: str, clients: list[Client], away_from: str, what: str = "failover"
    ) -> None:
        """Wait until no other region routes to ``away_from`` and ``clients`` get answers again.

        The reported time runs from the fault to the slowest client's first answer after its last
        request that failed or went to that region.
        """
        stage = self._stage
        began = self._acts[-1]
        regions = {client.region for client in clients} | (set(self._world.regions) - {away_from})
        clear_since: float | None = None
        moves: list[float] = []

        async def obstacle() -> str:
            nonlocal clear_since
            for region in sorted(regions):
                if away_from in stage.targets(region):
                    clear_since = None
                    return f"{region} still sends requests to {away_from}"
            clear_since = self._now() if clear_since is None else clear_since
            moves.clear()
            for client in clients:
                ended = list(
                    takewhile(lambda request: request.ended is not None, client.since(began))
                )
                moment = moved_at(ended, away_from)
                if moment is None or ended[-1].sent < clear_since:
                    return f"the client in {client.region} gets no answer from another region"
                moves.append(moment)
            return ""

        await stage.until(obstacle, "no failover")
        failed = self._failures(clients)
        now_using = {region for client in clients for region in stage.targets(client.region)}
        who = named({client.region for client in clients})
        self._report(
            act,
            f"{what} in {max(moves) - began:.1f} s, {plural(failed, 'failed request')}",
            f"Requests from {who} go to {named(now_using)}.",
        )

    def _failures(self, clients: list[Client]) -> int:
        """Count the failed requests of the current act."""
        return sum(request.failed for client in clients for request in client.since(self._acts[-1]))
