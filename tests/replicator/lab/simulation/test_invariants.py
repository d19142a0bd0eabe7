"""The simulator's monitor detects each fault that is injected into a healthy run."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from crdt import ZERO, Change, Origin, Version, pack
from replicator.gossip.origins.decisions import (
    ADMITTED,
    DRAIN,
    FORGOTTEN,
    MEMBER,
    Decision,
    Subject,
)
from replicator.gossip.origins.own_origin import OwnBatch
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import encode
from replicator.gossip.replication.effects import Changed
from replicator.lab.simulation.disk import Disk
from replicator.lab.simulation.faults import decide
from replicator.lab.simulation.invariants import Violation
from replicator.lab.simulation.ledger import counted
from replicator.lab.simulation.plan import READY_BIT, Plan, Step
from replicator.lab.simulation.process import Process
from replicator.lab.simulation.run import rested, run
from replicator.lab.simulation.world import World

R1, R2 = "r1", "r2"
GONE = Version(9, 9)
ABOUT_R1 = (MEMBER, Subject("r1"))
DRAINED = Decision(DRAIN, Subject("r2"), "drained", 1, "kim", 1)


@pytest.fixture
def world() -> World:
    """Two replicas that agree on a few endpoints."""
    world = World(Plan(seed=1, regions=("r1", "r2"), seconds=5.0, tick=0.1))
    for name, bits in (("r1", 0b101), ("r2", 0b11)):
        world.sites[name].set("cart", READY_BIT | bits)
    world.run(5.0)
    assert len({process.replica.announcements.digest() for process in world.running()}) == 1
    return world


def violation(rule: str, act: Callable[[], object]) -> str:
    """Check that ``act`` violates property ``rule``, and return the monitor's message."""
    with pytest.raises(Violation) as caught:
        act()
    assert caught.value.rule == rule
    return caught.value.detail


def change(process: Process, name: str = "r1") -> Change:
    """Return a change that removes one element of the origin ``name``."""
    remote = process.replica.remotes[name]
    element, stamp, value = min(remote.elements.live())
    return Change(element, value, None, stamp + 1)


def report_changes(process: Process, *changes: Change, origin: Origin = R1) -> None:
    process.changed.append(Changed(origin, frozenset(), changes, None))


def transfer(process: Process, **fields: object) -> bytes:
    """Encode r1's last head as ``process`` would relay it, with ``fields`` changed."""
    remote = process.replica.remotes[R1]
    head = remote.head
    assert head is not None
    usual: dict[str, object] = {
        "origin": R1,
        "epoch": head.epoch,
        "snapshot": False,
        "start": head.stamp,
        "to": head.stamp,
        "entries": (),
        "head": head,
    }
    return encode(m.Transfer(**{**usual, **fields}))  # type: ignore[arg-type]


def test_monitor_accepts_a_healthy_run(world: World) -> None:
    for process in world.running():
        world.monitor.look(process)
        world.monitor.at_rest(world.processes)
    before = world.monitor.checks
    world.monitor.look(world.processes["r1"])
    assert world.monitor.checks == before + 1


def test_monitor_detects_a_change_with_a_wrong_old_value(world: World) -> None:
    process = world.processes["r2"]
    report_changes(process, change(process)._replace(before=b"other"))
    assert "wrong old value" in violation("12", lambda: world.monitor.look(process))


def test_monitor_detects_a_view_that_the_owner_never_had(world: World) -> None:
    process = world.processes["r2"]
    report_changes(process, change(process))
    world.monitor.look(process)
    remote = process.replica.remotes[R1]
    assert remote.head is not None
    remote.head = replace(remote.head, issued_at=remote.head.issued_at + 1)
    assert "never had" in violation("12", lambda: world.monitor.look(process))


def test_monitor_detects_elements_that_differ_from_the_reported_changes(world: World) -> None:
    process = world.processes["r2"]
    remote = process.replica.remotes[R1]
    assert remote.head is not None
    remote.elements._entries.pop(change(process).element)
    remote.head = replace(remote.head, issued_at=remote.head.issued_at + 1)
    assert "different states" in violation("12", lambda: world.monitor.look(process))


def test_monitor_detects_a_head_that_its_owner_never_signed(world: World) -> None:
    process = world.processes["r2"]
    remote = process.replica.remotes[R1]
    assert remote.head is not None
    remote.head = replace(remote.head, root=bytes(32))
    assert "never sealed" in violation("12", lambda: world.monitor.look(process))


def test_monitor_detects_a_version_change_without_a_head(world: World) -> None:
    process = world.processes["r2"]
    process.replica.remotes[R1].elements.version = GONE
    assert "without a head" in violation("12", lambda: world.monitor.look(process))


def test_monitor_detects_a_head_that_goes_back_in_time(world: World) -> None:
    process = world.processes["r2"]
    remote = process.replica.remotes[R1]
    assert remote.head is not None
    remote.head = replace(remote.head, issued_at=remote.head.issued_at - 1)
    assert "went back" in violation("13", lambda: world.monitor.look(process))


def test_monitor_detects_an_advert_or_want_for_an_uncommitted_version(world: World) -> None:
    process, number = world.processes["r2"], 1
    advert = m.Advert(R1, GONE, 0, bytes(8))
    for message in (m.Heads((advert,)), m.Want(R1, GONE)):
        frame = encode(message)
        assert "claims" in violation("14", lambda f=frame: world.monitor.sends(process, number, f))


def test_monitor_allows_a_want_but_no_advert_for_a_staged_version(world: World) -> None:
    process, number = world.processes["r2"], 1
    elements = process.replica.remotes[R1].elements
    sent, elements.version = elements.version, ZERO
    world.monitor.sends(process, number, encode(m.Want(R1, sent)))
    beyond = encode(m.Want(R1, sent._replace(stamp=sent.stamp + 1)))
    assert "claims" in violation("14", lambda: world.monitor.sends(process, number, beyond))
    advert = encode(m.Heads((m.Advert(R1, sent, 0, bytes(8)),)))
    assert "claims" in violation("14", lambda: world.monitor.sends(process, number, advert))


def test_monitor_detects_an_advert_of_an_own_head_that_is_not_on_disk(world: World) -> None:
    process = world.processes["r1"]
    frame = encode(m.Heads((m.Advert(R1, GONE, 0, bytes(8)),)))
    assert "not on disk" in violation("28", lambda: world.monitor.sends(process, 1, frame))


def test_monitor_allows_an_agent_to_request_its_own_origin_only_to_verify_an_advert(
    world: World,
) -> None:
    process = world.processes["r1"]
    number = min(process.replica.sessions)
    want = encode(m.Want(R1, GONE))
    assert "not on disk" in violation("28", lambda: world.monitor.sends(process, number, want))
    process.replica.sessions[number].enquiries.add(R1)
    world.monitor.sends(process, number, want)


def test_monitor_detects_a_chunk_with_missing_entries(world: World) -> None:
    process = world.processes["r2"]
    frame = transfer(process, start=0, to=5, head=None)
    assert "but sent" in violation("14", lambda: world.monitor.sends(process, 1, frame))


def test_monitor_detects_relaying_of_uncommitted_state(world: World) -> None:
    process = world.processes["r2"]
    frame = transfer(process, epoch=9, head=None)
    assert "before committing" in violation("14", lambda: world.monitor.sends(process, 1, frame))


def test_monitor_detects_relaying_before_the_view_is_current(world: World) -> None:
    process = world.processes["r2"]
    process.replica.announcements.relaying = False
    frame = transfer(process)
    assert "relays" in violation("13", lambda: world.monitor.sends(process, 1, frame))


def test_monitor_detects_a_batch_sent_before_it_is_on_disk(world: World) -> None:
    process = world.processes["r1"]
    head = process.seal(world.now).head
    frame = encode(
        m.Transfer(R1, head.epoch, snapshot=True, start=0, to=head.stamp + 1, entries=(), head=None)
    )
    detail = violation("14", lambda: world.monitor.sends(process, 1, frame))
    assert "but sent" in detail
    frame = transfer(world.processes["r2"], start=head.stamp + 1, to=head.stamp + 1, head=None)
    assert "before committing" in violation("28", lambda: world.monitor.sends(process, 1, frame))


def test_monitor_detects_a_session_that_tracks_too_many_origins(world: World) -> None:
    process = world.processes["r2"]
    number = min(process.replica.sessions)
    process.replica.sessions[number].wanting = {f"x{n}" for n in range(9)}
    frame = encode(m.Heads(()))
    assert "tracks more" in violation("41", lambda: world.monitor.sends(process, number, frame))


def sealed(world: World, bits: int) -> tuple[Process, OwnBatch]:
    process = world.processes["r1"]
    process.reconcile(world.sites["r1"].set("cart", READY_BIT | bits), world.now)
    return process, process.seal(world.now)


def test_monitor_detects_a_stamp_above_the_ceiling(world: World) -> None:
    process, batch = sealed(world, 0b1)
    wrong = replace(batch, ceiling=1)
    assert "ceiling" in violation("8", lambda: world.monitor.sealed(process, wrong))


def test_monitor_detects_a_batch_that_differs_from_the_cluster(world: World) -> None:
    process, batch = sealed(world, 0b1)
    wrong = replace(batch, changes=())
    assert "its cluster lacks" in violation("22", lambda: world.monitor.sealed(process, wrong))


def test_monitor_detects_a_state_that_differs_from_its_changes(world: World) -> None:
    process, batch = sealed(world, 0b1)
    process.replica.own.elements._entries.popitem()
    detail = violation("22", lambda: world.monitor.sealed(process, batch))
    assert "does not match its state" in detail


def test_monitor_detects_a_reused_stamp(world: World) -> None:
    process = world.processes["r1"]
    world.monitor.born(process)
    _, batch = sealed(world, 0b1)
    entries = tuple((e, 1, op, value) for e, _, op, value in batch.entries)
    wrong = replace(batch, entries=entries)
    assert "sent before" in violation("28", lambda: world.monitor.sealed(process, wrong))


def test_monitor_detects_two_states_for_one_version(world: World) -> None:
    process = world.processes["r1"]
    head = process.replica.own.head
    assert head is not None
    other = replace(head, root=bytes(32))
    assert "two states" in violation("28", lambda: world.monitor.stored(process, other))
    world.monitor.forked.add("r1")
    world.monitor.stored(process, other)


def test_monitor_detects_convergence_on_a_wrong_state(world: World) -> None:
    process = world.processes["r2"]
    world.processes["r1"].stated_mark = (0, 0)
    detail = violation("45", lambda: world.monitor.at_rest(world.processes))
    assert detail == f"{process.name} differs from the state of r1"


def test_run_without_steps_reports_no_violation() -> None:
    plan = Plan(seed=1, regions=("r1", "r2"), seconds=1.0, tick=0.1)
    report = run(plan.only(()), None)
    assert report.found is None
    alone = run(Plan(seed=1, regions=("r1",), seconds=1.0, tick=0.1))
    assert alone.found is None
    assert alone.document()["violation"] is None


FORGET_R1 = Decision(*ABOUT_R1, FORGOTTEN, 1, "kim", 1, epoch=9)
ADMIT_R1 = Decision(*ABOUT_R1, ADMITTED, 2, "kim", 1, epoch=9)


def test_monitor_detects_a_decision_that_is_not_applied(world: World) -> None:
    process = world.processes["r2"]
    process.decided.decide(ADMIT_R1)
    assert "highest-ranked" in violation("27", lambda: world.monitor.look(process))


def test_monitor_detects_state_kept_from_before_a_readmission(world: World) -> None:
    process = world.processes["r2"]
    process.decided.decide(ADMIT_R1)
    process.replica.decisions.table[ABOUT_R1] = ADMIT_R1
    assert "keeps" in violation("24", lambda: world.monitor.look(process))
    frame = transfer(process)
    assert "not admitted" in violation("24", lambda: world.monitor.sends(process, 1, frame))


def test_monitor_detects_a_link_to_a_forgotten_cluster(world: World) -> None:
    process = world.processes["r2"]
    process.decided.decide(FORGET_R1)
    process.replica.decisions.table[ABOUT_R1] = FORGET_R1
    del process.replica.remotes[R1]
    assert "forgotten r1" in violation("24", lambda: world.monitor.look(process))


def test_monitor_detects_a_dropped_origin_that_is_still_visible(world: World) -> None:
    process = world.processes["r2"]
    process.dropped.append(R1)
    assert "still exposes" in violation("24", lambda: world.monitor.look(process))


def test_monitor_detects_a_decision_that_is_not_republished(world: World) -> None:
    process, batch = sealed(world, 0b1)
    process.decided.decide(DRAINED)
    assert "its cluster lacks" in violation("22", lambda: world.monitor.sealed(process, batch))


def test_monitor_allows_in_flight_wants_for_a_just_forgotten_cluster(world: World) -> None:
    process = world.processes["r2"]
    version = process.replica.remotes[R1].version
    decide(world, process, ABOUT_R1, FORGOTTEN)
    assert R1 not in process.replica.remotes
    world.monitor.sends(process, 1, encode(m.Want(R1, version)))
    beyond = encode(m.Want(R1, GONE))
    assert "claims" in violation("14", lambda: world.monitor.sends(process, 1, beyond))
    world.run(world.now + 5.0)
    assert rested(world)  # Neither is a member for the other, so they need not agree.
    assert R2 in world.processes["r1"].replica.remotes
    world.monitor.at_rest(world.processes)


def test_ledger_restores_the_winning_decisions_from_disk() -> None:
    disk = Disk()
    for number, stated in enumerate((FORGET_R1, DRAINED)):
        element = stated.element("r3")
        signed = replace(stated, chain=(b"any",))
        disk.rows[element] = (element, number, 0, signed.value)
    found = counted("r2", disk)
    assert found.table.keys() == {ABOUT_R1, DRAINED.topic}
    assert found.forgets("r1")
    assert not found.takes("r1", 10)
    before = found.mark
    found.take(pack([1, "r3"]), b"")
    found.take(DRAINED.element("r3"), pack([]))
    found.decide(replace(ADMIT_R1, order=0))
    assert found.mark == before
    found.decide(ADMIT_R1)
    assert found.mark != before
    assert found.takes("r1", 10)


def test_exception_in_the_core_is_reported_as_a_violation() -> None:
    jump = Step(0.6, "clock", "r1", amount=10**19)
    change = Step(0.7, "change", "r1", "cart", amount=READY_BIT | 1)
    plan = Plan(seed=1, regions=("r1", "r2"), seconds=2.0, tick=0.1, steps=(jump, change))
    report = run(plan)
    assert report.found is not None
    assert report.found.rule == "error"
    assert report.found.detail.startswith("StampError: ")


def test_queued_frames_arrive_promptly_when_a_slow_link_recovers() -> None:
    steps = (
        Step(2.0, "slow", "r1", "r2", 2.0, 200),
        Step(2.1, "bulk", "r1", amount=100),
    )
    report = run(Plan(seed=1, regions=("r1", "r2"), seconds=4.0, tick=0.1, steps=steps))
    assert report.found is None
    assert report.rested_after is not None
    assert report.rested_after <= 3.0
