"""What the simulator found in the core, each as the shortest schedule that shows it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from replicator.lab.simulation.plan import READY_BIT, Plan, Step, load
from replicator.lab.simulation.run import run

# Minimized plans that failed in long runs. They are stored because a seed's plan can change.
REGRESSIONS = json.loads(Path(__file__).with_name("regressions.json").read_text("utf-8"))


@pytest.mark.parametrize("name", REGRESSIONS)
def test_a_plan_that_failed_in_a_long_run_passes(name):
    assert run(load(json.dumps(REGRESSIONS[name]))).found is None


def test_two_writers_that_end_on_one_version_do_not_leave_the_peers_with_the_wrong_one() -> None:
    """A second agent and the restarted first go on from the same ceiling, so stamps collide.

    The restarted agent sees both changes at once and in another order: one version, two states.
    The peer keeps the larger root, which is the other writer's, and the owner, at the same version,
    once never asked; so as long as nothing changed, they differed.
    """
    steps = (
        Step(3.0, "twin", "r1", seconds=6.0),
        Step(3.1, "crash", "r1", seconds=1.0, amount=1000),
        Step(3.2, "change", "r1", "search", amount=READY_BIT | 2),
        Step(3.4, "change", "r1", "cart", amount=READY_BIT | 1),
    )
    plan = Plan(seed=1, regions=("r1", "r2"), seconds=10.0, tick=0.1, steps=steps)
    assert run(plan).found is None


def test_a_clock_that_was_hours_ahead_at_the_start_is_got_over_by_all() -> None:
    """All regions converge although r2's clock jumps two hours ahead during startup."""
    steps = (Step(0.16, "clock", "r2", amount=7_200_000_000_000),)
    names = ("r1", "r2", "r3")
    plan = Plan(seed=300, regions=names, seconds=1.16, tick=0.25, delay=0.03, steps=steps)
    assert run(plan).found is None


def test_of_two_states_of_one_version_the_larger_stays_whenever_it_was_issued() -> None:
    """The second agent and the restarted first sign one version, the first two hours "earlier".

    Its state is the larger, so it replaces the other's: a defect of the monitor, which took the
    issue times of two states to rise like those of one.
    """
    steps = (
        Step(0.16, "partition", "r2", "r1", 0.503, 1),
        Step(0.61, "change", "r1", "cart", amount=84),
        Step(0.744, "change", "r1", "pay", amount=READY_BIT | 50),
        Step(0.892, "change", "r1", "pay", amount=READY_BIT | 10),
        Step(1.154, "twin", "r1", seconds=0.934),
        Step(1.262, "change", "r1", "cart"),
        Step(1.351, "change", "r1", "search", amount=READY_BIT | 14),
        Step(1.438, "crash", "r1", "silent", 3.877, 1000),
        Step(2.7, "clock", "r1", amount=-7_199_950_327_482),
        Step(2.73, "partition", "r2", "r1", 4.682, 1),
        Step(3.537, "change", "r1", "pay", amount=READY_BIT | 24),
        Step(4.389, "change", "r1", "search", amount=READY_BIT | 41),
    )
    plan = Plan(
        seed=1406, regions=("r1", "r2"), seconds=6.0, tick=0.25, delay=0.002, chunk=200, steps=steps
    )
    assert run(plan).found is None


def test_two_that_forgot_and_then_admitted_each_other_come_together_again() -> None:
    """Each took only a higher epoch of the other, and learned from the other alone to open one."""
    steps = (
        Step(4.537, "forget", "r1", "r2"),
        Step(4.871, "forget", "r2", "r1"),
    )
    plan = Plan(seed=44, regions=("r1", "r2"), seconds=4.872, tick=0.25, delay=0.03, steps=steps)
    report = run(plan)
    assert report.found is None
    assert report.notices["cluster_admitted"] >= 2


def test_a_floor_of_former_stamps_does_not_outlive_them() -> None:
    """A floor that was due while all was to be stated anew became one far above the new stamps.

    No snapshot could then lead to the head: the sender began it over and over, without a pause.
    """
    steps = (
        Step(2.31, "change", "r1", "cart", amount=69),
        Step(2.318, "clock", "r1", amount=7_200_541_432_944),
        Step(7.318, "bulk", "r1", amount=20),
        Step(7.859, "change", "r1", "cart", amount=64),
        Step(9.803, "change", "r2", "search", amount=97),
    )
    plan = Plan(413, ("r1", "r2"), seconds=10.0, tick=0.25, chunk=1000, delay=0.2, steps=steps)
    report = run(plan)
    assert report.found is None
    assert report.frames < 1000


def test_what_rotted_on_disk_is_found_at_the_start_and_fetched_anew() -> None:
    steps = (
        Step(1.0, "bulk", "r2", amount=100),
        Step(2.5, "stop", "r1", seconds=0.1),
        *(Step(3.0 + at, "rot", "r1", "r2", amount=1000) for at in range(3)),
        *(Step(3.0 + at / 10, "change", "r2", "pay", amount=READY_BIT | at) for at in range(1, 30)),
    )
    plan = Plan(seed=1, regions=("r1", "r2"), seconds=7.0, tick=0.1, steps=steps)
    assert run(plan).found is None


def test_two_decisions_about_one_member_made_apart_end_as_one_for_both() -> None:
    """r1 was forgotten twice at r1 itself, and admitted at r2, which had heard of the first only.

    r2 took nothing of r1's origin, so it never learned that the second outdid its admission.
    """
    steps = (Step(2.498, "forget", "r1", "r1"), Step(4.773, "forget", "r1", "r1"))
    plan = Plan(seed=1783, regions=("r1", "r2"), seconds=5.773, tick=0.25, delay=0.03, steps=steps)
    assert run(plan).found is None
