"""``replicator diff`` of snapshot files."""

from __future__ import annotations

import copy
import json
from pathlib import Path
from typing import Any

import pytest

from tests.replicator.api.snapshot_bed import Bed
from tests.replicator.cli.command import Done, run

Capture = pytest.CaptureFixture[str]


def compared(capsys: Capture, folder: Path, one: object, other: object) -> Done:
    """What is said of two documents."""
    files = folder / "one.json", folder / "other.json"
    for file, document in zip(files, (one, other), strict=True):
        file.write_text(json.dumps(document))
    return run(capsys, "diff", *files)


def test_what_a_file_says_of_its_bytes_in_words_plays_no_part(
    capsys: Capture, tmp_path: Path
) -> None:
    true = Bed().document()
    false = copy.deepcopy(true)
    for row in false["origins"]:
        row |= {"epoch": "9", "root": "ab", "stamp": None}
    for row in false["entries"]:
        row |= {"tag": "mesa:1", "element": 5, "op": []}
    done = compared(capsys, tmp_path, true, false)
    assert (done.status, done.err) == (0, "")
    assert done.out.endswith("have the same state.\n")


@pytest.mark.parametrize("place", ["entries", "origins"])
def test_a_damaged_file_is_named_with_what_tells_more(
    capsys: Capture, tmp_path: Path, place: str
) -> None:
    document: dict[str, Any] = Bed().document()
    document[place][0] |= {"raw": "kQE=", "head": "kQE="}
    done = compared(capsys, tmp_path, Bed().document(), document)
    assert done.status == 2
    assert "other.json is damaged: " in done.error
    assert "snapshot verify" in done.error
