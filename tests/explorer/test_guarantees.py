"""The failover guarantees hold, and the explorer notices when one does not."""

import pytest

from tests.explorer.generator import draw
from tests.explorer.planted_bugs import PLANTED_BUGS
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


@pytest.mark.parametrize("guarantee", PLANTED_BUGS)
def test_a_planted_bug_violates_its_guarantee_in_a_random_schedule(guarantee, monkeypatch):
    plant, likely_seed = PLANTED_BUGS[guarantee]
    plant(monkeypatch)
    seeds = sorted(SEEDS, key=lambda seed: seed != likely_seed)
    violated = (rule for seed in seeds for rule in play(draw(seed), until=guarantee))
    assert any(rule.startswith(guarantee) for rule in violated)
