"""The failover guarantees hold, and the explorer notices when one does not."""

import pytest

from tests.explorer.generator import draw
from tests.explorer.runner import play
from tests.explorer.schedule import HISTORIES, Schedule

SEEDS = range(16)


@pytest.mark.parametrize("name", HISTORIES)
def test_a_history_that_once_failed_violates_no_guarantee(name):
    schedule = Schedule.parse(HISTORIES[name].read_text())
    assert play(schedule) == {}, f"replay: python -m tests.explorer {name} --trace"


@pytest.mark.parametrize("seed", SEEDS)
def test_a_random_schedule_violates_no_guarantee(seed):
    assert play(draw(seed)) == {}, f"replay: python -m tests.explorer {seed} --trace"
