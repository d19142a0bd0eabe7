"""Random schedules cover the installations that users run, the default most of all."""

from collections import Counter
from pathlib import Path

import yaml

from replicator.cli.main import main
from replicator.config.settings import Target
from testbed.world.edits import EDITS
from tests.explorer.generator import STYLES, draw
from tests.explorer.installations import DEFAULT, LARGE

SEEDS = range(len(STYLES), 11 * len(STYLES))


def test_default_installation_is_what_init_and_the_chart_give(tmp_path):
    clusters = [f"--cluster={name}={name}.example:7443" for name in ("east", "west")]
    assert main(["init", str(tmp_path), "--clusterset=prod", *clusters]) == 0
    config = yaml.safe_load((tmp_path / "east/values.yaml").read_text())["config"]
    chart = yaml.safe_load((Path(__file__).parents[2] / "deploy/chart/values.yaml").read_text())
    assert "fallback" not in chart["config"]["target"] | config.get("target", {})
    assert DEFAULT["fallback"] == Target().fallback
    assert DEFAULT["node_agents"] == chart["nodeAgent"]["enabled"]
    assert DEFAULT["standby"] == (chart["replicas"] > 1)
    assert "advertise" not in chart["config"]["source"] | config.get("source", {})


def test_about_half_of_the_schedules_run_the_default_and_the_others_every_combination():
    kinds = Counter(tuple(getattr(one, name) for name in DEFAULT) for one in map(draw, SEEDS))
    assert 0.4 < kinds.pop(tuple(DEFAULT.values())) / len(SEEDS) < 0.6
    assert len({tuple(map(bool, kind)) for kind in kinds}) == 2 ** len(DEFAULT)


def test_schedules_without_node_agents_have_any_number_of_requests_all_edits_and_a_crowd():
    schedules = [one for one in map(draw, SEEDS) if not one.node_agents]
    requests = {"ask", "poll", "subscribe"}
    assert {sum(step.action in requests for step in one.steps) for one in schedules} > {0, 1}
    steps = [step for one in schedules for step in one.steps]
    assert {step.arguments[1] for step in steps if step.action == "edit"} == set(EDITS)
    assert any(len(one.services) > 16 for one in schedules)


def test_some_schedules_after_the_fourth_round_roll_out_a_service_of_several_slices():
    seeds = [seed for seed in SEEDS if LARGE in draw(seed).services]
    assert min(seeds) >= 4 * len(STYLES)
    assert all(any(step.action == "trickle" for step in draw(seed).steps) for seed in seeds)
