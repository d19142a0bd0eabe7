"""Applies the steps of a plan to a simulated world."""

from collections.abc import Callable

from replicator.errors import ReplicatorError
from replicator.gossip.origins.decisions import (
    ADMITTED,
    FORGOTTEN,
    MEMBER,
    Decision,
    Setting,
    Subject,
    Topic,
    outdoing,
)
from replicator.lab.simulation.disk import Disk
from replicator.lab.simulation.plan import CHANGE, SERVICES, SETTINGS, Step
from replicator.lab.simulation.process import Process
from replicator.lab.simulation.signers import operator
from replicator.lab.simulation.versions import Release
from replicator.lab.simulation.world import World

_ENDS = ("both", "near", "far")


def perform(world: World, step: Step) -> None:
    """Apply one step. A step that is not applicable in the current state does nothing."""
    world.say("step", step)
    _ACTIONS[step.kind](world, step)


def _change(world: World, step: Step) -> None:
    site = world.sites[step.region]
    key = site.bulk(step.amount) if step.kind == "bulk" else site.set(step.other, step.amount)
    for process in world.agents_of(step.region):
        process.reconcile(key, world.now)
        world.settle(process)


def _floor(world: World, step: Step) -> None:
    for process in world.agents_of(step.region):
        own = process.replica.own
        if own.head is not None:
            own.move_floor(max(1, own.head.stamp - step.amount), process.wall_ns(world.now))
            world.settle(process)


def _break(world: World, step: Step) -> None:
    for link in world.network.between(step.region, step.other):
        for pipe in (link.dialler, link.listener):
            pipe.dead = True
        for pipe in (link.dialler, link.listener):
            near = pipe.process.cluster == step.region
            if _ENDS[step.amount] in {"both", "near" if near else "far"}:
                world.gone(pipe)


def _cut(world: World, step: Step) -> None:
    routes = [(step.region, step.other)]
    if step.kind == "partition":
        routes.append((step.other, step.region))
    for route in routes:
        world.network.block(route, dead=step.amount == 1)

    def undo() -> None:
        for route in routes:
            world.resume(world.network.unblock(route))

    world.lasting(step.seconds, undo)


def _slow(world: World, step: Step) -> None:
    routes = [(step.region, step.other), (step.other, step.region)]
    for route in routes:
        world.network.limit(route, step.amount)

    def undo() -> None:
        for route in routes:
            world.hasten(world.network.unlimit(route, step.amount))

    world.lasting(step.seconds, undo)


def _dial(world: World, step: Step) -> None:
    process = world.processes.get(step.region)
    if process is not None:
        world.dial(process, step.other)


def _clock(world: World, step: Step) -> None:
    world.sites[step.region].jump(step.amount)


def _drift(world: World, step: Step) -> None:
    world.sites[step.region].drift(world.now, step.amount)


def _crash(world: World, step: Step) -> None:
    """Kill an agent. A sealed batch reaches the disk only if ``amount`` is even."""
    process = world.processes.get(step.region)
    if process is None:
        return
    if process.sealed is not None and step.amount % 2 == 0:
        world.store(process)
    process.disk.crash(step.amount)
    world.end(process, silent=step.other == "silent")
    if step.kind == "disk":
        world.monitor.forked.add(step.region)
        world.disks[step.region] = Disk()
    world.lasting(step.seconds, lambda: world.start(step.region))


def _stop(world: World, step: Step) -> None:
    """Shut down cleanly, storing pending changes and the exact last timestamp."""
    process = world.processes.get(step.region)
    if process is not None and _stopped(world, process):
        world.lasting(step.seconds, lambda: world.start(step.region))


def _stopped(world: World, process: Process) -> bool:
    """Stop an agent cleanly. Return False without stopping it if a batch is in progress."""
    if process.sealed is not None or process.stored is not None:
        return False
    own = process.replica.own
    if process.loop.due:
        world.monitor.sealed(process, process.seal(world.now))
        world.store(process)
    process.disk.sync()
    process.disk.clean_stamp = own.clean_stop()
    world.end(process)
    return True


def _version(world: World, step: Step) -> None:
    """Change an agent's version, and roll it back if the step has a duration."""
    former = world.sites[step.region].release
    turn(world, step.region, Release(step.amount))
    if step.seconds:
        world.lasting(step.seconds, lambda: turn(world, step.region, former))


def turn(world: World, region: str, release: Release) -> None:
    """Restart an agent as ``release``, killing it if it cannot stop immediately."""
    process = world.processes.get(region)
    world.sites[region].release = release
    if process is None or process.release is release:
        return
    if not _stopped(world, process):
        process.disk.crash(0)
        world.end(process)
    world.start(region)


def finish_upgrade(world: World) -> None:
    """Upgrade the agents that are too old to connect to the newest ones."""
    releases = {site.release for site in world.sites.values()}
    if max(releases) - min(releases) > 1:
        for name, site in world.sites.items():
            if site.release is Release.OLDER:
                turn(world, name, Release.PRESENT)


def _twin(world: World, step: Step) -> None:
    if step.region in world.twins or world.disks[step.region].own is None:
        return
    world.start_twin(step.region)

    def undo() -> None:
        twin = world.twins.get(step.region)
        if twin is not None:
            world.end(twin)

    world.lasting(step.seconds, undo)


def decide(world: World, process: Process, topic: Topic, setting: Setting) -> None:
    """Submit an operator decision to an agent. A rejected decision has no effect."""
    kind, subject = topic
    replica = process.replica
    wall_ns = process.wall_ns(world.now)
    cluster = replica.remotes.get(subject.cluster)
    own = subject.cluster == process.cluster
    epoch = replica.own.epoch if own else 0 if cluster is None else cluster.version.epoch
    epoch = epoch if setting == FORGOTTEN else 0
    name = f"at-{process.cluster}"
    wanted = Decision(kind, subject, setting, 1, name, wall_ns, epoch=epoch)
    decision = outdoing(wanted, replica.decisions.table.get(topic)).signed(operator(name))
    try:
        replica.decisions.accept(decision, wall_ns)
    except ReplicatorError as refused:
        world.say("refused", process.name, refused.code)
        return
    process.decided.decide(decision)
    world.act(process, replica.learn([decision], process.site.monotonic(world.now), wall_ns))


def _member(world: World, step: Step) -> None:
    process = world.processes.get(step.region)
    if process is not None:
        setting = FORGOTTEN if step.kind == "forget" else ADMITTED
        decide(world, process, (MEMBER, Subject(step.other)), setting)


def _traffic(world: World, step: Step) -> None:
    process = world.processes.get(step.region)
    if process is None:
        return
    at, number = divmod(step.amount, len(SETTINGS))
    kind, setting = SETTINGS[number]
    key = ("steps", SERVICES[at - 1]) if at else ("", "")
    decide(world, process, (kind, Subject(step.other, *key)), setting)


def _rot(world: World, step: Step) -> None:
    """Kill an agent and flip a bit in its stored copy of another cluster."""
    _crash(world, step)
    world.disks[step.region].rot(step.other, step.amount)


_ACTIONS: dict[str, Callable[[World, Step], None]] = {
    CHANGE: _change,
    "bulk": _change,
    "floor": _floor,
    "break": _break,
    "partition": _cut,
    "oneway": _cut,
    "slow": _slow,
    "dial": _dial,
    "clock": _clock,
    "drift": _drift,
    "crash": _crash,
    "disk": _crash,
    "stop": _stop,
    "twin": _twin,
    "forget": _member,
    "admit": _member,
    "traffic": _traffic,
    "rot": _rot,
    "version": _version,
}
