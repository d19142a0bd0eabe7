"""Schedules that release 1.1 ran have the same states and findings."""

import json
from pathlib import Path
from pkgutil import resolve_name

import pytest

import crdt.testing
from crdt.testing import examine, played
from crdt.testing.render import render

LINES = Path(__file__).with_name("schedules-1.1.jsonl").read_text("utf-8").splitlines()
RECORDS = [json.loads(line) for line in LINES]


@pytest.mark.extended
@pytest.mark.parametrize("name", sorted({record["type"] for record in RECORDS}))
def test_a_stored_schedule_replays_as_in_the_release(name):
    subject = resolve_name(name.replace("crdt.testing.ours", "tests.support.own_crdts"))()
    for record in (one for one in RECORDS if one["type"] == name):
        schedule = eval(record["schedule"], dict(vars(crdt.testing)))  # noqa: S307 - test data
        assert repr(schedule) == record["schedule"]
        runs = [played(subject, schedule, deltas=deltas).states for deltas in (False, True)]
        assert [[render(subject.view(state)) for state in run] for run in runs] == record["views"]
        findings = examine(subject, schedule)
        assert len(findings) == record["laws"]
        reports = [finding.report for finding in findings if finding.report]
        assert record["broken"] == {
            one.law: [one.contrast.found, one.contrast.wanted, len(one.history)] for one in reports
        }
