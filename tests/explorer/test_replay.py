"""A failure can be saved, shortened and replayed."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from testbed.world.schedule import Schedule
from tests.explorer.generator import STYLES, draw
from tests.explorer.minimizer import minimize
from tests.explorer.runner import HISTORIES, play


def test_a_schedule_survives_its_text_form():
    for seed in range(20):
        assert Schedule.parse(str(draw(seed))) == draw(seed)


@pytest.mark.slow
def test_two_plays_of_a_schedule_have_the_same_trace():
    def trace():
        lines = []
        play(draw(6), trace=lines.append)
        return [re.sub(r"\d{4}-\d\d-\d\dT[\d:.]+Z", "", line) for line in lines]

    first = trace()
    assert any(" uses " in line for line in first)
    assert trace() == first


@pytest.mark.slow
@pytest.mark.parametrize(
    "names",
    [
        pytest.param(["services-change-together"], id="one-history"),
        pytest.param(list(HISTORIES)[::6], id="histories"),
        pytest.param(list(map(str, range(len(STYLES)))), id="seeds"),
    ],
)
@pytest.mark.timeout(900)
def test_probes_and_writes_are_the_same_under_two_hash_seeds(names):
    def transcript(hash_seed):
        return subprocess.check_output(
            [sys.executable, "-m", "tests.explorer.transcript", *names],
            cwd=Path(__file__).parents[2],
            env=os.environ | {"PYTHONHASHSEED": hash_seed},
            text=True,
        ).splitlines()

    first = transcript("1")
    assert {"probe", "MODIFIED"} <= {line.split()[2] for line in first}
    for one, other in zip(first, transcript("5"), strict=True):
        assert one == other


def test_the_minimizer_keeps_only_what_a_failure_needs():
    schedule = Schedule.parse("""
        services: {web: /a/a, pay: /a/a}
        fallback: true
        steps: [1 cut west 5, 2 drop west pod=web 5, 3 scale west pay ab, 4 silence east 5]
    """)
    needed = schedule.steps[1::2]
    minimized = minimize(schedule, lambda candidate: set(needed) <= set(candidate.steps))
    assert minimized == Schedule({"web": "/a/a"}, needed)
