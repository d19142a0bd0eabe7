"""``replicator diff`` of snapshot files."""

import copy
import cProfile
import json
from pathlib import Path
from typing import Any

import pytest

from replicator.formats.snapshot import decode_raw
from tests.replicator.cli.command import CommandResult, run
from tests.replicator.reports.api.signed_snapshots import SignedClusterset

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
    assert (done.status, "other.json was edited" in done.err) == (3, True)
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


def endpoint_row(document):
    return next(row for row in document["entries"] if row["element"][0] == "endpoint")


EDITS = {
    "a head's count": lambda document: document["origins"][0].update(count=99),
    "a head's cluster": lambda document: document["origins"][0].update(cluster="delta"),
    "a value": lambda document: endpoint_row(document)["value"].update(zone="elsewhere"),
    "1 for true in a value": lambda document: endpoint_row(document)["value"].update(ready=1),
    "a missing field": lambda document: endpoint_row(document).pop("tag"),
    "present": lambda document: endpoint_row(document).update(present=False),
    "a deleted entry": lambda document: document["entries"].remove(endpoint_row(document)),
    "a deleted entry without an item": lambda document: document["entries"].pop(0),
    "a repeated entry": lambda document: document["entries"].append(endpoint_row(document)),
    "an item": lambda document: document["items"][0].update(address="10.9.9.9"),
    "a deleted item": lambda document: document["items"].pop(),
    "a repeated item": lambda document: document["items"].append(document["items"][0]),
}


@pytest.mark.parametrize("edit", EDITS)
def test_diff_reports_a_single_edit_in_any_part_of_a_snapshot(capsys, tmp_path, edit):
    fleet = SignedClusterset()
    original = fleet.taken_now()
    edited = copy.deepcopy(original)
    EDITS[edit](edited)
    done = run_diff(capsys, tmp_path, original, edited)
    assert "other.json was edited" in done.err
    assert "one.json was edited" not in done.err
    (tmp_path / "ca.crt").write_bytes(fleet.bundle())
    bundle = f"--trust-bundle={tmp_path / 'ca.crt'}"
    assert run(capsys, "snapshot", "verify", tmp_path / "one.json", bundle).status == 0
    assert run(capsys, "snapshot", "verify", tmp_path / "other.json", bundle).status == 1


def test_diff_of_a_reordered_snapshot_decodes_each_entry_once_and_finds_no_edit(capsys, tmp_path):
    original = SignedClusterset().document()
    reordered = original | {name: original[name][::-1] for name in ("entries", "items")}
    with cProfile.Profile() as profile:
        done = run_diff(capsys, tmp_path, original, reordered)
    assert done.out.endswith("have the same state.\n")
    [calls] = [one.callcount for one in profile.getstats() if one.code is decode_raw.__code__]
    assert calls == 2 * len(original["entries"])
