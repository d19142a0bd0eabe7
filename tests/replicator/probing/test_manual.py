"""The manual's table of levels agrees with the detector's."""

import re
from math import inf
from pathlib import Path

from replicator.probing.levels import LEVELS

PAGE = Path(__file__).parents[3] / "docs/concepts/failure-detection.md"


def test_manual_lists_the_times_of_every_level():
    rows = re.findall(
        r"^\| (\w+) \|((?: [^|]+ \|){4}) `\w+_unreachable` \|$",
        PAGE.read_text("utf-8"),
        re.MULTILINE,
    )
    listed = [
        (
            name.lower(),
            *(float(cell.split()[0]) if "s" in cell else inf for cell in cells.split("|")[:4]),
        )
        for name, cells in rows
    ]
    assert listed == [
        (one.name, one.outage, one.in_use, one.standby, one.failing) for one in LEVELS
    ]
