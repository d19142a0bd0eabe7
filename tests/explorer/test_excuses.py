"""The manual states the explorer's bounds, and each excuse is described and counted."""

import inspect
import re
from collections import Counter
from pathlib import Path

import pytest

from testbed.world.schedule import Schedule
from tests.explorer.oracle import excuses
from tests.explorer.oracle.excuses import Excuse, Shortfall
from tests.explorer.oracle.goodput import SETTLING_SECONDS, TOLERATED_POINTS
from tests.explorer.oracle.outages import BOUNDS
from tests.explorer.oracle.served import LOSS_SECONDS
from tests.explorer.runner import HISTORIES, play

DOCS = Path(__file__).parents[2] / "docs"
MANUAL = DOCS / "development/explorer.md"


def test_each_excuse_of_the_oracle_is_described():
    described = re.findall(r'= "([a-z-]+)"\n    """', inspect.getsource(excuses))
    assert set(described) == {*Excuse, *Shortfall}


def test_the_manual_states_the_bounds_of_the_oracle():
    times = (DOCS / "concepts/failure-behaviour.md").read_text()
    row = r"(?m)^\| A (?:dead|blocked|path with 50% packet) (\w+) .*\| (\d+) s \|$"
    stated = dict(re.findall(row, times))
    bounds = BOUNDS | {"loss": LOSS_SECONDS}
    bounds["pod"] = bounds.pop("endpoint")
    assert {scope: int(stated[scope]) for scope in bounds} == bounds
    assert f"From {SETTLING_SECONDS} s into a lasting condition" in MANUAL.read_text()
    assert f"at most {TOLERATED_POINTS} points below" in MANUAL.read_text()


@pytest.mark.slow
def test_each_second_of_a_dead_pod_behind_a_shared_node_port_counts_for_that_excuse():
    excused = Counter()
    play(Schedule.parse(HISTORIES["shared-node-port"].read_text()), excused=excused)
    assert excused == {Excuse.SHARED_NODE_PORT: 30}


@pytest.mark.slow
def test_a_remote_policy_that_omits_the_agents_counts_as_blocked_probes():
    excused = Counter()
    schedule = Schedule.parse("""
        services: {db: a/abca/}
        standby: true
        steps: [10 load east db 3 49, 14 impair east both west service=db timeout 45]
    """)
    assert play(schedule, excused=excused) == {}
    assert excused == {Shortfall.BLOCKED_PROBES: 15}


@pytest.mark.slow
def test_long_pauses_count_as_an_exception_only_if_the_rest_is_too_small():
    history = HISTORIES["long-pauses-with-a-tiny-backup"].read_text()
    busy, idle = Counter(), Counter()
    assert play(Schedule.parse(history), excused=busy) == {}
    assert play(Schedule.parse(history.replace("db 4.4", "db 0.5")), excused=idle) == {}
    assert busy[Shortfall.PAUSING_CLUSTER] > 0
    assert idle[Shortfall.PAUSING_CLUSTER] == 0
