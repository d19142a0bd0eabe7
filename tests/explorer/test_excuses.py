"""The manual states the explorer's bounds and excuses, and a run counts each excuse."""

import re
from collections import Counter
from pathlib import Path

from tests.explorer.oracle.excuses import Excuse
from tests.explorer.oracle.outages import BOUNDS
from tests.explorer.oracle.served import LOSS_SECONDS
from tests.explorer.runner import play
from tests.explorer.schedule import HISTORIES, Schedule

MANUAL = Path(__file__).parents[2] / "docs/concepts/failure-behaviour.md"


def test_the_manual_lists_exactly_the_excuses_of_the_oracle():
    assert set(re.findall(r"(?m)^\| `([a-z-]+)` \|", MANUAL.read_text())) == set(Excuse)


def test_the_manual_states_the_bounds_of_the_oracle():
    stated = dict(re.findall(r"(\w+) within (\d+) s", MANUAL.read_text()))
    bounds = BOUNDS | {"loss": LOSS_SECONDS}
    bounds["pod"] = bounds.pop("endpoint")
    assert {scope: int(stated[scope]) for scope in bounds} == bounds


def test_each_second_of_a_dead_pod_behind_a_shared_node_port_counts_for_that_excuse():
    excused = Counter()
    play(Schedule.parse(HISTORIES["shared-node-port"].read_text()), excused=excused)
    assert excused == {Excuse.SHARED_NODE_PORT: 30}
