"""The failover guarantees hold, and the explorer notices when one does not."""

from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from replicator.failover.controllers.single_writers import SingleWriters
from replicator.failover.probing import reachability
from replicator.failover.routing.model import DataPath
from testbed.world.schedule import Schedule
from tests.explorer.generator import STYLES, draw, has_writers, is_small, style_of
from tests.explorer.installations import LARGE, is_uneven
from tests.explorer.planted_bugs import PLANTED_BUGS
from tests.explorer.runner import HISTORIES, play
from tests.support.slow_cases import slow_after_first, slow_except_every

SEEDS = range(len(STYLES))
WITH_DRAWN_INSTALLATIONS = range(len(STYLES), 2 * len(STYLES))
UNEVEN = [seed for seed in range(2 * len(STYLES), 4 * len(STYLES)) if is_uneven(draw(seed))]
ROLLOUTS = [
    seed for seed in range(4 * len(STYLES), 8 * len(STYLES)) if LARGE in draw(seed).services
]
WRITERS = [seed for seed in range(8 * len(STYLES), 12 * len(STYLES)) if has_writers(seed)]
SMALL = [seed for seed in range(12 * len(STYLES), 16 * len(STYLES)) if is_small(seed)]
KNOWN = yaml.safe_load(Path(__file__).with_name("known_violations.yaml").read_text()) or {}


def _assert_only_known_violations(schedule, name, options="", *, own_seed=True):
    violations, known = play(schedule), set(KNOWN.get(name, ()))
    replay = f"replay: python -m tests.explorer {name}{options} --trace"
    assert {rule: one for rule, one in violations.items() if rule not in known} == {}, replay
    if own_seed:
        assert known <= violations.keys(), "remove what no longer occurs from known_violations.yaml"


@pytest.mark.covers("PM27")
@pytest.mark.parametrize(
    "offset", [0, pytest.param(1, marks=pytest.mark.slow)], ids=["own-seed", "next-seed"]
)
@pytest.mark.parametrize("name", slow_except_every(18, HISTORIES))
def test_a_history_that_once_failed_violates_no_guarantee(name, offset):
    schedule = Schedule.parse(HISTORIES[name].read_text())
    seed = schedule.seed + offset
    schedule = replace(schedule, seed=seed)
    _assert_only_known_violations(schedule, name, f" --seeds {seed}", own_seed=offset == 0)


@pytest.mark.covers("PM27")
@pytest.mark.parametrize(
    "seed", [*slow_except_every(16, SEEDS), *slow_except_every(8, WITH_DRAWN_INSTALLATIONS)]
)
def test_a_random_schedule_violates_no_guarantee(seed):
    _assert_only_known_violations(draw(seed), seed)


@pytest.mark.slow
def test_several_schedules_that_ci_plays_notice_a_request_that_breaks_an_index(monkeypatch):
    bug = PLANTED_BUGS["request-forgets-nodes"]
    bug.plant(monkeypatch)
    schedules = map(draw, WITH_DRAWN_INSTALLATIONS[::8])
    assert sum(bug.rule in play(one, until=bug.rule) for one in schedules) >= 2


@pytest.mark.slow
@pytest.mark.parametrize("seed", UNEVEN)
def test_a_random_schedule_with_uneven_clusters_violates_no_guarantee(seed):
    _assert_only_known_violations(draw(seed), seed)


@pytest.mark.slow
@pytest.mark.parametrize("seed", ROLLOUTS)
def test_a_random_schedule_with_a_large_rollout_violates_no_guarantee(seed):
    _assert_only_known_violations(draw(seed), seed)


@pytest.mark.parametrize("seed", slow_after_first(WRITERS))
def test_a_random_schedule_with_single_writers_violates_no_guarantee(seed):
    _assert_only_known_violations(draw(seed), seed)


@pytest.mark.slow
def test_a_second_ready_writer_is_noticed(monkeypatch):
    monkeypatch.setattr(SingleWriters, "limit", lambda _self, _view, _output, inputs: (inputs, []))
    assert any("writer/several" in play(draw(seed), until="writer") for seed in WRITERS)


@pytest.mark.parametrize("seed", slow_after_first(SMALL))
def test_a_small_installation_violates_no_guarantee(seed):
    _assert_only_known_violations(draw(seed), seed)


@pytest.mark.slow
def test_traffic_that_silence_alone_moves_is_noticed(monkeypatch):
    monkeypatch.setattr(DataPath, "distrusts_list", lambda _self, _key: True)
    assert any("silence/moved" in play(draw(seed), until="silence") for seed in SMALL)


@pytest.mark.slow
def test_traffic_that_stays_on_pods_that_never_answered_is_noticed(monkeypatch):
    monkeypatch.setattr(reachability, "with_never_answered", lambda path, *_: path)
    assert any("unanswered/stays" in play(draw(seed), until="unanswered") for seed in SMALL)


def test_each_known_violation_belongs_to_a_schedule_that_is_played():
    assert KNOWN.keys() <= {*HISTORIES, *SEEDS}


@pytest.mark.parametrize("name", slow_after_first(PLANTED_BUGS))
def test_a_planted_bug_violates_its_rule(name, monkeypatch):
    bug = PLANTED_BUGS[name]
    bug.plant(monkeypatch)
    seeds = [seed for seed in SEEDS if seed not in KNOWN]
    seeds.sort(key=lambda seed: style_of(seed) != bug.first)
    schedules = [draw(seed) for seed in seeds]
    if bug.first in HISTORIES.keys() - KNOWN.keys():
        schedules.insert(0, Schedule.parse(HISTORIES[bug.first].read_text()))
    violated = (rule for schedule in schedules for rule in play(schedule, until=bug.rule))
    assert any(rule.startswith(bug.rule) for rule in violated)
