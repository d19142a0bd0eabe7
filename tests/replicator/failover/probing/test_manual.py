"""The manual's tables of levels agree with the detector's."""

import re
from math import inf
from pathlib import Path

from replicator.failover.probing.levels import LEVELS

DOCS = Path(__file__).parents[4] / "docs"


def listed_times(page):
    text = (DOCS / page).read_text("utf-8")
    rows = re.findall(r"^\| (\w+) \|((?: (?:[\d.]+ s|\N{EN DASH}) \|)+)", text, re.MULTILINE)
    return [
        (
            name.lower(),
            *(float(cell.split()[0]) if "s" in cell else inf for cell in cells.split("|")[:-1]),
        )
        for name, cells in rows
    ]


def test_manual_lists_how_long_every_level_must_fail():
    expected = [(one.name, one.outage) for one in LEVELS]
    assert listed_times("concepts/failure-detection.md") == expected


def test_manual_lists_the_probe_intervals_of_every_level():
    expected = [(one.name, one.in_use, one.standby, one.failing) for one in LEVELS]
    assert listed_times("development/detector.md") == expected
