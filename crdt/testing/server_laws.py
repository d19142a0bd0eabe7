"""The laws about a run of a type with a server, which judge the views after the final sync.

A client cannot know how the server will order its operations, and either side may refuse a message
until it has caught up. Before the final sync, no view is therefore known to be wrong.

``Did.seen`` may list an operation too early if the server records a refusal, accepts part of a push
or has its own ``copy`` or ``release``. The meaning is not checked in a run in which a client
forgets a pushed operation that the server's view has not shown. An interrupted transfer has only
one client.
"""

from dataclasses import replace

from crdt.testing.final_sync import contents
from crdt.testing.laws import Contrast, guard
from crdt.testing.network import Network, delta_rounds, played
from crdt.testing.run_laws import converged, specification
from crdt.testing.schedule import SERVER, Restart, Schedule
from crdt.testing.subject import Crdt


def convergence[S](crdt: Crdt[S], schedule: Schedule, *, deltas: bool = False) -> Contrast | None:
    """Check that the final sync ends, and leaves all replicas with the same view."""
    network = played(crdt, schedule, deltas=deltas)
    network.settle(briefly=schedule.stepwise)
    if network.restless:
        wanted = f"no change within {delta_rounds(len(network.done))} rounds"
        return Contrast("the views", "keep changing in the final sync", "expected", wanted)
    return converged(crdt, network)


def delta_convergence[S](crdt: Crdt[S], schedule: Schedule) -> Contrast | None:
    """Like :func:`convergence`, but each message is one delta."""
    return convergence(crdt, schedule, deltas=True)


class _Refusing[S](Network[S]):
    """A network in which a message that leaves a state as it was counts as lost.

    A server may have refused it, and its operations then exist only at their client.
    """

    def _deliver(self, number: int) -> bool:
        target = self.messages[number].target
        seen = self.seen[target]
        before = contents(self.crdt, self.states[target])
        delivered = super()._deliver(number)
        if before is not None and before == contents(self.crdt, self.states[target]):
            self.seen[target] = seen
        return delivered


def meaning[S](crdt: Crdt[S], schedule: Schedule) -> Contrast | None:
    """Check the server's final view against the operations that no restart has lost."""
    network = _Refusing(crdt, schedule.names)
    if not _is_accounted_for(network, schedule):
        return None
    mismatch = _finally_specified(network, schedule)
    if mismatch is not None or crdt.delta is None:
        return mismatch
    # Only a single delta can arrive twice, and a server that applies it twice still converges.
    mismatch = guard(_specified_with_deltas, crdt, schedule)
    return mismatch and replace(mismatch, deltas=True)


def _is_accounted_for[S](network: Network[S], schedule: Schedule) -> bool:
    """Run ``schedule``; return whether the kit knows which operations survived the restarts.

    It does not if a client forgot an operation that it had pushed, and the server's view never
    confirmed it: the server may have accepted only a part of the push.
    """
    restarts = any(isinstance(event, Restart) for event in schedule.events)
    watch = specification(network)
    confirmed = forgotten = frozenset[int]()
    for event in schedule.events:
        before = list(network.seen)
        network.step(event)
        if isinstance(event, Restart):
            forgotten |= before[event.replica] - network.seen[event.replica]
        elif restarts and network.touched == SERVER and watch(SERVER) is None:
            confirmed = network.seen[SERVER]
    return forgotten & network.seen[SERVER] <= confirmed


def _has_isolated_writers[S](network: Network[S]) -> bool:
    """Return whether each writer had seen only its own operations, however much a delta carried."""
    done = network.done
    return all(done[seen].at.replica == did.at.replica for did in done for seen in did.seen)


def _specified_with_deltas[S](crdt: Crdt[S], schedule: Schedule) -> Contrast | None:
    """Check a run of single deltas, unless partial ones could change the expected view."""
    if any(isinstance(event, Restart) for event in schedule.events):
        return None
    network = played(crdt, schedule, deltas=True)
    return _finally_specified(network, schedule) if _has_isolated_writers(network) else None


def _finally_specified[S](network: Network[S], schedule: Schedule) -> Contrast | None:
    surviving = frozenset[int]().union(*network.seen)
    watch = specification(network)

    def after_sync(*, briefly: bool) -> Contrast | None:
        network.settle(briefly=briefly)
        network.seen[SERVER] = surviving
        return watch(SERVER)

    # Equal and steady views may still lack an operation that waits for its turn.
    return after_sync(briefly=schedule.stepwise) and after_sync(briefly=False)
