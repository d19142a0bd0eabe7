"""The simulator's event loop, with processes, disks and links.

An event affects one process or both ends of a link. Afterwards the monitor checks those processes
and their pending frames are sent. Dialing, publishing and faults are initiated by
:mod:`replicator.lab.simulation.world` or by tests.
"""

import heapq
from collections.abc import Callable, Mapping
from hashlib import blake2b
from itertools import count

from replicator.gossip.protocol.codec import decode
from replicator.gossip.replication.effects import Effect
from replicator.lab.simulation.disk import Disk
from replicator.lab.simulation.invariants import Monitor
from replicator.lab.simulation.network import WINDOW_BYTES, Network, Pipe
from replicator.lab.simulation.plan import Plan
from replicator.lab.simulation.process import Process
from replicator.lab.simulation.region import Site
from replicator.lab.simulation.versions import Release, newer_frames

_TRACED_CHARACTERS = 300
_SAME_TIME = 1e-6
Trace = Callable[[str], None]


class Stage:
    """The simulated components and the virtual clock."""

    window = WINDOW_BYTES
    """Bytes in flight per direction before the writer blocks."""

    def __init__(
        self,
        plan: Plan,
        sites: Mapping[str, Site],
        monitor: Monitor,
        process: Callable[[Site, Disk, str, Plan, float, int], Process] = Process,
        trace: Trace | None = None,
    ) -> None:
        """``trace`` receives every event."""
        self.plan = plan
        self.now = 0.0
        self.monitor = monitor
        self.network = Network(plan, self)
        self.sites = sites
        self.disks = {name: Disk() for name in sites}
        self.processes: dict[str, Process] = {}
        """The running agent of each cluster."""
        self.events = 0
        self.commits = self.entries = 0
        """Totals of commits and committed entries, for processes that have exited."""
        self.starts = 0
        self.trace = trace
        self._process = process
        self._start_counts = dict.fromkeys(sites, 0)
        self._heap: list[tuple[float, int, Callable[[], None]]] = []
        self._order = count()

    def at(self, seconds: float, action: Callable[[], None]) -> None:
        """Schedule ``action`` to run after ``seconds``."""
        heapq.heappush(self._heap, (self.now + seconds, next(self._order), action))

    def run(self, until: float) -> None:
        """Process events up to the virtual time ``until``."""
        heap = self._heap
        while heap and heap[0][0] <= until:
            self.now, _, action = heapq.heappop(heap)
            self.events += 1
            action()
        self.now = until

    def say(self, *words: object) -> None:
        """Write one line to the trace."""
        if self.trace is not None:
            self.trace(f"{self.now:.6f} " + " ".join(map(str, words)))

    def start(self, name: str) -> None:
        """Start a cluster's agent from its disk, unless it is already running."""
        if name not in self.processes:
            self.processes[name] = self.begin(name, self.disks[name])

    def begin(self, name: str, disk: Disk, skew_ns: int = 0) -> Process:
        """Create and schedule a new process."""
        self._start_counts[name] += 1
        self.starts += 1
        life = f"{name}.{self._start_counts[name]}"
        process = self._process(self.sites[name], disk, life, self.plan, self.now, skew_ns)
        self.say("start", process.name, f"epoch={process.replica.own.epoch}")
        self.monitor.born(process)
        self.at(self.plan.tick, lambda: self._tick(process))
        self.settle(process)
        return process

    def end(self, process: Process, *, silent: bool = False) -> None:
        """Terminate a process. Its peers see the links close, unless ``silent`` is set."""
        self.say("end", process.name, "silent" if silent else "")
        process.alive = False
        if self.processes.get(process.cluster) is process:
            del self.processes[process.cluster]
        for pipe in self.network.pipes(process):
            across = pipe.link.across(pipe)
            if silent:
                across.dead = True
            else:
                self.later_gone(across)
            self.network.closed(pipe)
        self.commits += process.commits
        self.entries += process.entries
        self.monitor.died(process)

    def _tick(self, process: Process) -> None:
        if process.alive:
            process.tick(self.now)
            self.settle(process)
            self.at(self.plan.tick, lambda: self._tick(process))

    def act(self, process: Process, effects: list[Effect]) -> None:
        """Perform the effects that a process's core returned."""
        process.loop.perform(effects)
        self.settle(process)

    def settle(self, process: Process) -> None:
        """Check a process after an event, then send its pending frames."""
        self.monitor.look(process)
        while process.woken or process.closing:
            woken = [*process.woken, *process.closing]
            closing = process.closing
            process.woken = {}
            process.closing = []
            for number in woken:
                pipe = self.network.pipe_of(process, number)
                if pipe is not None:
                    self._write(process, number, pipe)
            for number in closing:
                pipe = self.network.pipe_of(process, number)
                if pipe is not None:
                    self._close(process, pipe)

    def seal(self, process: Process) -> None:
        """Seal the pending changes into a batch, without storing or sending it."""
        batch = process.seal(self.now)
        self.say("seal", process.name, *batch.head.version, batch.head.root.hex()[:8])
        self.monitor.sealed(process, batch)

    def store(self, process: Process) -> None:
        """Write the sealed batch to disk."""
        process.store()
        assert process.stored is not None  # noqa: S101 - just stored
        self.monitor.stored(process, process.stored.head)

    def publish(self, process: Process) -> None:
        """Release the stored batch for sending."""
        process.publish(self.now)
        self.settle(process)

    def open(self, pipe: Pipe, *, dialled: bool) -> None:
        """Open a session at the receiving end of ``pipe``."""
        process = pipe.process
        peer = pipe.route[0]
        now = process.site.monotonic(self.now)
        number, effects = process.replica.open_session(peer, dialled=dialled, now=now)
        self.network.opened(pipe, number)
        self.act(process, effects)

    def _write(self, process: Process, number: int, pipe: Pipe) -> None:
        """Send frames from the session that reads ``pipe`` until its window is full."""
        across = pipe.link.across(pipe)
        while across.bytes < self.window:
            frames = process.replica.pull(number)
            if not frames:
                return
            for frame in frames:
                self.monitor.sends(process, number, frame)
                self.post(process, across, frame)

    def post(self, process: Process, across: Pipe, frame: bytes) -> None:
        """Send one frame and schedule its arrival."""
        if self.trace is not None:
            self.say("send", process.name, across.process.name, *_describe(frame))
        for sent in newer_frames(frame) if process.release is Release.NEWER else (frame,):
            seconds = self.network.post(across, sent)
            if seconds is not None:
                self.at(seconds, lambda: self.arrive(across))

    def arrive(self, pipe: Pipe) -> None:
        """Deliver the oldest frame in a pipe if it is due and the route is open."""
        if pipe.dead:
            pipe.queue.clear()
        elif pipe.queue and pipe.queue[0][0] > self.now + _SAME_TIME:
            pass  # The frame was delivered early, when its link's rate limit ended.
        elif pipe.queue and (pipe.number is None or self.network.blocked(pipe.route)):
            pipe.missed += 1
        elif pipe.queue and pipe.number is not None:
            self._deliver(pipe, pipe.number)

    def _deliver(self, pipe: Pipe, number: int) -> None:
        waiting = pipe.bytes >= self.window
        frame = self.network.take(pipe)
        if frame is None:
            self.gone(pipe)
            return
        self.hand(pipe.process, number, frame)
        across = pipe.link.across(pipe)
        if waiting and across.number is not None:
            self._write(across.process, across.number, across)

    def hand(self, process: Process, number: int, frame: bytes) -> None:
        """Pass a frame to session ``number`` of a process."""
        now = process.site.monotonic(self.now)
        wall_ns = process.wall_ns(self.now)
        self.monitor.hears(process, number, frame)
        self.act(process, process.replica.receive(number, frame, now, wall_ns))

    def _close(self, process: Process, pipe: Pipe) -> None:
        """Close the local end. The peer sees the close after the last frame."""
        across = pipe.link.across(pipe)
        self.later_gone(across)
        self.say("close", process.name, across.process.name)
        self.gone(pipe)

    def later_gone(self, pipe: Pipe) -> None:
        """End a stream after its frames in flight."""
        seconds = self.network.post(pipe, None)
        if seconds is not None:
            self.at(seconds, lambda: self.arrive(pipe))

    def gone(self, pipe: Pipe) -> None:
        """Close the session at the receiving end of ``pipe``."""
        process = pipe.process
        number = pipe.number
        if number is None or not process.alive:
            return
        self.network.closed(pipe)
        self.say("gone", process.name, pipe.route[0], number)
        now = process.site.monotonic(self.now)
        self.act(process, process.replica.close_session(number, now))

    def hasten(self, pipes: list[Pipe]) -> None:
        """Reschedule the queued frames to arrive after one delay."""
        for pipe in pipes:
            for _ in pipe.queue:
                self.at(self.network.delay(*pipe.route), lambda pipe=pipe: self.arrive(pipe))  # type: ignore[misc]  # mypy cannot infer the lambda

    def resume(self, pipes: list[Pipe]) -> None:
        """Deliver stalled frames one delay after their route reopens."""
        for pipe in pipes:
            missed = pipe.missed
            pipe.missed = 0
            for _ in range(missed):
                self.at(self.network.delay(*pipe.route), lambda pipe=pipe: self.arrive(pipe))  # type: ignore[misc]  # mypy cannot infer the lambda


def _describe(frame: bytes) -> tuple[str, ...]:
    """Describe a frame for the trace: type, size, digest and leading fields."""
    message = decode(frame)
    fields = [f"{key}={getattr(message, key)!r}" for key in type(message).__slots__]
    digest = blake2b(frame, digest_size=8).hexdigest()
    return (type(message).__name__, str(len(frame)), digest, " ".join(fields)[:_TRACED_CHARACTERS])
