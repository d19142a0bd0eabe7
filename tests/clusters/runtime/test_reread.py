"""Rereading a file returns its previous content while the disk hangs."""

import pytest

from clusters.runtime import reread
from clusters.runtime.reread import Reread
from testbed.waiting import wait_for
from tests.support.hangs import Gate


def test_a_read_that_hangs_is_not_repeated_and_its_late_result_counts(monkeypatch):
    def read():
        gate()
        return "new"

    with Gate() as gate:
        content = Reread("file", read, "old")
        assert [content() for _ in range(100)] == ["old"] * 100
        wait_for(lambda: gate.calls, "the read")
        assert (gate.calls, content.hangs) == (1, False)
        monkeypatch.setattr(reread, "HANG_SECONDS", 0)
        assert content.hangs
    wait_for(lambda: content() == "new" and not content.hangs, "the late result")


def test_each_call_has_the_current_content_or_error(tmp_path, monkeypatch):
    monkeypatch.setattr(reread, "_WAIT_SECONDS", 60)
    content = Reread("file", (tmp_path / "file").read_text, "old")
    with pytest.raises(FileNotFoundError):
        content()
    for text in ("first", "second"):
        (tmp_path / "file").write_text(text)
        assert content() == text
