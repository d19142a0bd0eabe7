"""``replicator diff`` of snapshot files."""

from __future__ import annotations

import copy
import json
from pathlib import Path
from typing import Any

import pytest

from tests.replicator.api.signed_snapshots import SignedClusterset
from tests.replicator.cli.command import CommandResult, run

Capture = pytest.CaptureFixture[str]


def run_diff(capsys: Capture, folder: Path, one: object, other: object) -> CommandResult:
    """Write two snapshot documents and compare them."""
    files = folder / "one.json", folder / "other.json"
    for file, document in zip(files, (one, other), strict=True):
        file.write_text(json.dumps(document))
    return run(capsys, "diff", *files)


def test_diff_compares_signed_bytes_and_reports_edited_fields(
    capsys: Capture, tmp_path: Path
) -> None:
    original = SignedClusterset().document()
    edited = copy.deepcopy(original)
    for row in edited["origins"]:
        row |= {"epoch": "9", "root": "ab", "stamp": None}
    for row in edited["entries"]:
        row |= {"tag": "mesa:1", "element": 5, "op": []}
    done = run_diff(capsys, tmp_path, original, edited)
    assert (done.status, "other.json was edited" in done.err) == (0, True)
    assert done.out.endswith("agree in the part that was compared.\n")


@pytest.mark.parametrize("place", ["entries", "origins"])
def test_diff_names_a_damaged_file_and_suggests_snapshot_verify(
    capsys: Capture, tmp_path: Path, place: str
) -> None:
    document: dict[str, Any] = SignedClusterset().document()
    document[place][0] |= {"raw": "kQE=", "head": "kQE="}
    done = run_diff(capsys, tmp_path, SignedClusterset().document(), document)
    assert done.status == 2
    assert "other.json is damaged: " in done.error
    assert "snapshot verify" in done.error
