"""Makes simulated agents dial and publish on their own, under churn and faults.

Every random value comes from a stream that belongs to one region, process, route or link, so
removing a step does not alter the others.
"""

from collections.abc import Callable

from replicator.lab.simulation.disk import Disk
from replicator.lab.simulation.event_loop import Stage, Trace
from replicator.lab.simulation.invariants import Monitor, Violation
from replicator.lab.simulation.network import DIAL_TIMEOUT_SECONDS, REDIAL_SECONDS, Link, Pipe
from replicator.lab.simulation.plan import Plan
from replicator.lab.simulation.process import Process
from replicator.lab.simulation.region import Site

_SYNC_SECONDS = _REVIEW_SECONDS = 2.0
_FSYNC_SECONDS = (0.001, 0.02)
_TWIN_SKEW_NS = 1_234_567
"""A duplicate agent runs on another machine, with a slightly different clock."""
_REFUSALS = 6
_REFUSED_SECONDS = 60.0
"""The maximum exponent and delay of the backoff after rejected dials."""
_STORM = 5_000
_STORM_PER_PAIR = 500
"""More frames than this in one virtual second count as a message storm."""


class World(Stage):
    """The agents of a plan."""

    def __init__(self, plan: Plan, trace: Trace | None = None) -> None:
        """Schedule all agents to start within the first tick. ``trace`` receives every event."""
        sites = {name: Site(name, plan) for name in plan.regions}
        super().__init__(plan, sites, Monitor(), trace=trace)
        self.twins: dict[str, Process] = {}
        """Duplicate agents, by cluster."""
        self.calm = False
        """Whether faults and churn have ended."""
        pairs = len(plan.regions) * (len(plan.regions) - 1) // 2
        self._storm = _STORM + _STORM_PER_PAIR * pairs
        self._second = 0.0
        self._sent = 0
        """The frame count at the start of the current second."""
        self._lasting: dict[int, Callable[[], None]] = {}
        for number, name in enumerate(plan.regions):
            self.at(plan.tick * number / len(plan.regions), lambda name=name: self.start(name))  # type: ignore[misc]  # mypy cannot infer the lambda
            if plan.churn > 0:
                self._churn_later(name)

    def lasting(self, seconds: float, undo: Callable[[], None]) -> None:
        """Run ``undo`` once: after ``seconds``, or when all faults are repaired."""
        key = next(self._order)
        self._lasting[key] = undo
        self.at(seconds, lambda: self._undo(key))

    def _undo(self, key: int) -> None:
        undo = self._lasting.pop(key, None)
        if undo is not None:
            undo()

    def mend(self) -> None:
        """Stop the churn and repair all faults."""
        self.calm = True
        self.say("mend")
        for key in sorted(self._lasting):
            self._undo(key)
        for site in self.sites.values():
            site.set_right(self.now)

    def post(self, process: Process, across: Pipe, frame: bytes) -> None:
        """Send one frame, and check for a message storm."""
        if self.now >= self._second + 1:
            self._second = self.now
            self._sent = self.network.frames
        elif self.network.frames - self._sent > self._storm:
            raise Violation("42", f"message storm: over {self._storm} frames in one second")
        super().post(process, across, frame)

    def start_twin(self, name: str) -> None:
        """Start a second agent of a cluster on a copy of its disk."""
        if name not in self.twins and not self.calm:
            self.monitor.forked.add(name)
            self.twins[name] = self.begin(name, self.disks[name].copied(), _TWIN_SKEW_NS)

    def begin(self, name: str, disk: Disk, skew_ns: int = 0) -> Process:
        """Create a process and start dialing its peers."""
        process = super().begin(name, disk, skew_ns)
        if process.replica.own.head is not None:
            process.replica.own.advance_version()
        for peer in sorted(process.overlay.chosen):
            self._dial_later(process, peer, 0.001)
        self.at(_REVIEW_SECONDS, lambda: self._review_links(process))
        self.at(_SYNC_SECONDS, lambda: self._sync(process))
        return process

    def end(self, process: Process, *, silent: bool = False) -> None:
        if self.twins.get(process.cluster) is process:
            del self.twins[process.cluster]
        super().end(process, silent=silent)

    def running(self) -> list[Process]:
        """Return all running agents, followed by the duplicates."""
        return [*self.processes.values(), *self.twins.values()]

    def agents_of(self, name: str) -> list[Process]:
        return [table[name] for table in (self.processes, self.twins) if name in table]

    def _sync(self, process: Process) -> None:
        if process.alive:
            process.disk.sync()
            self.at(_SYNC_SECONDS, lambda: self._sync(process))

    def settle(self, process: Process) -> None:
        """Send pending frames, and schedule a batch if one is due."""
        super().settle(process)
        if process.wants_to_publish:
            process.publishing = True
            self.at(max(0.0, process.free_at - self.now), lambda: self._seal(process))

    def _seal(self, process: Process) -> None:
        if process.alive:
            self.seal(process)
            self.at(process.rng.uniform(*_FSYNC_SECONDS), lambda: self._store(process))

    def _store(self, process: Process) -> None:
        if process.alive:
            self.store(process)
            self.at(0.0001, lambda: self._publish(process))

    def _publish(self, process: Process) -> None:
        if process.alive:
            self.publish(process)

    def _churn_later(self, name: str) -> None:
        self.at(self.sites[name].rng.expovariate(self.plan.churn), lambda: self._churn(name))

    def _churn(self, name: str) -> None:
        if not self.calm:
            key = self.sites[name].churn()
            for process in self.agents_of(name):
                process.reconcile(key, self.now)
                self.settle(process)
            self._churn_later(name)

    def _review_links(self, process: Process) -> None:
        if process.alive:
            process.closing += process.review_links()
            self.settle(process)
            for peer in sorted(process.overlay.chosen):
                if not process.connected(peer):
                    self._dial_later(process, peer, 0.001)
            self.at(_REVIEW_SECONDS, lambda: self._review_links(process))

    def _dial_later(self, process: Process, peer: str, seconds: float) -> None:
        if peer in process.overlay.chosen and peer not in process.dialling:
            process.dialling.add(peer)
            self.at(seconds, lambda: self._dial(process, peer))

    def _dial_again(self, process: Process, peer: str) -> None:
        """Retry a failed dial after 0.5 to 1.5 seconds."""
        process.dialling.discard(peer)
        process.silent.add(peer)
        self._dial_later(process, peer, REDIAL_SECONDS * process.rng.uniform(0.5, 1.5))

    def _dial(self, process: Process, peer: str) -> None:
        if not process.alive:
            return
        if process.connected(peer):
            process.dialling.discard(peer)
        elif process.replica.decisions.forgotten(peer):
            self.at(REDIAL_SECONDS, lambda: self._dial(process, peer))
        else:
            self.dial(process, peer, task=True)

    def dial(self, process: Process, peer: str, *, task: bool = False) -> None:
        """Connect to ``peer``. The request and the response each take one delay."""
        there = (process.cluster, peer)
        agents = self.agents_of(peer)
        if self.network.blocked(there) or not agents:
            wait = DIAL_TIMEOUT_SECONDS if agents else 2 * self.network.delay(*there)
            if task:
                self.at(wait, lambda: self._dial_again(process, peer))
            return
        link = self.network.link(process, agents[0])
        link.task = task
        self.at(self.network.delay(*there), lambda: self._accept(link))

    def _accept(self, link: Link) -> None:
        listener = link.listener.process
        dialler = link.dialler.process
        back = (listener.cluster, dialler.cluster)
        if not listener.alive or self.network.blocked(back):
            if link.task:
                self.at(DIAL_TIMEOUT_SECONDS, lambda: self._dial_again(dialler, listener.cluster))
            return
        if listener.replica.decisions.forgotten(dialler.cluster):
            if link.task:
                self.at(self.network.delay(*back), lambda: self._refused(dialler, listener.cluster))
            return
        self.say("accept", listener.name, dialler.name)
        self.at(self.network.delay(*back), lambda: self._established(link))
        self.open(link.listener, dialled=False)

    def _refused(self, process: Process, peer: str) -> None:
        """Back off exponentially from a peer that has forgotten this cluster."""
        many = process.refusals[peer] = min(process.refusals.get(peer, 0) + 1, _REFUSALS)
        process.dialling.discard(peer)
        self._dial_later(process, peer, process.rng.uniform(1.0, min(_REFUSED_SECONDS, 2.0**many)))

    def _established(self, link: Link) -> None:
        dialler = link.dialler.process
        if not dialler.alive:
            self.later_gone(link.listener)
            return
        if self.network.blocked(link.dialler.route):
            self.at(DIAL_TIMEOUT_SECONDS, lambda: self._failed(link))
            return
        self.say("established", dialler.name, link.listener.process.name)
        self.open(link.dialler, dialled=True)
        missed = link.dialler.missed
        link.dialler.missed = 0
        for _ in range(missed):
            self.arrive(link.dialler)

    def _failed(self, link: Link) -> None:
        """Abort a link whose route was blocked before the dialer received the response."""
        self.later_gone(link.listener)
        if link.task:
            self._dial_again(link.dialler.process, link.listener.process.cluster)

    def open(self, pipe: Pipe, *, dialled: bool) -> None:
        """Open a session and clear the peer's failure history."""
        pipe.process.silent.discard(pipe.route[0])
        pipe.process.refusals.pop(pipe.route[0], None)
        super().open(pipe, dialled=dialled)

    def gone(self, pipe: Pipe) -> None:
        """Close a session and schedule a reconnect."""
        process = pipe.process
        link = pipe.link
        if pipe.number is None or not process.alive:
            return
        super().gone(pipe)
        short = self.now - link.opened_at < REDIAL_SECONDS
        if link.task and pipe is link.dialler:
            process.dialling.discard(pipe.route[0])
        wait = REDIAL_SECONDS * process.rng.uniform(0.5, 1.5) if short else 0.001
        self._dial_later(process, pipe.route[0], wait)
