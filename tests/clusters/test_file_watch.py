"""Which file events wake a directory watcher, and which require a full rescan."""

from __future__ import annotations

from pathlib import Path

import pytest

from clusters.file_watch import Moves, watching
from clusters.folder.manifest_file import counts
from tests.support.clock import FakeClock


@pytest.mark.parametrize(
    ("draft", "name", "more"),
    [
        (".cart.new", "cart.yaml", False),
        ("cart.yaml.tmp", "cart.yaml", False),
        ("..data_tmp", "..data", True),
    ],
)
async def test_a_rename_reports_only_the_final_path_and_a_volume_swap_rescans(
    tmp_path: Path, draft: str, name: str, *, more: bool
) -> None:
    with watching(tmp_path, clock=FakeClock(), counts=counts) as watch:
        assert (await watch.wait(0.0)).more
        (tmp_path / draft).write_text("{}")
        (tmp_path / draft).rename(tmp_path / name)
        assert await watch.wait() == Moves(frozenset({tmp_path / name}), more)
