"""Each built-in meaning judges an adapter's JSON views after two concurrent operations."""

import json
import sys
from pathlib import Path

import pytest

from crdt.testing import meanings
from crdt.testing.command import main

pytestmark = pytest.mark.extended

ADAPTER = [sys.executable, "-S", str(Path(__file__).with_name("table_adapter.py"))]
CASES = [
    # The meaning, its operation, the arguments at a and b, and an empty, a right and a wrong view.
    ("total", "increment", [1], [2], 0, 3, 2),
    ("everything_added", "add", ["k"], ["l"], [], ["l", "k"], ["k"]),
    ("add_wins", "add", ["k"], ["k"], None, ["k"], ["k", "k"]),
    ("last_stated", "add", [1], [2], [], [1, 2], [[1], [2]]),
    ("last_set", "set", [["x"]], [["y"]], None, ["y"], ["x"]),
    ("last_put", "put", ["k", "x"], ["k", "y"], None, {"k": "y"}, {"k": "x"}),
    ("multi_value", "set", ["x"], ["x"], [], ["x", "x"], []),
    ("multi_value_map", "put", ["k", 1], ["k", 2], {}, {"k": [2, 1]}, {"k": 2}),
    ("sequence", "insert", [0, "x"], [0, "y"], None, ["y", "x"], ["x"]),
    ("sequence", "append", ["x"], ["y"], "", "xy", "xyy"),
]


def test_each_built_in_meaning_has_a_case():
    assert {case[0] for case in CASES} == set(meanings.__all__)


@pytest.mark.parametrize("case", CASES, ids=lambda case: case[0])
def test_a_meaning_accepts_the_right_view_and_rejects_a_wrong_one(case, capsys):
    meaning, operation, at_a, at_b, empty, right, wrong = case
    choices = list(zip(at_a, at_b, strict=True))
    description = json.dumps({"meaning": meaning, "operations": {operation: choices}})
    events = [["Do", 0, operation, at_a, 1], ["Do", 1, operation, at_b, 1]]
    replay = ["--replay", json.dumps({"replicas": 2, "events": events}), "--", *ADAPTER]
    assert main([*replay, description, json.dumps([empty, right, right])]) == 0
    assert "2 of 2 laws held" in capsys.readouterr().out
    assert main([*replay, description, json.dumps([empty, right, wrong])]) == 1
    assert "the law 'meaning' is broken" in capsys.readouterr().out
