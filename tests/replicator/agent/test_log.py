"""The log drops lines instead of raising or blocking."""

import json
import os

from replicator.agent.log import FileStream, LossyStream
from testbed.waiting import wait_for
from tests.support.hangs import Gate


def test_lines_lost_to_a_closed_pipe_are_counted_after_recovery(tmp_path):
    reader, writer = os.pipe()
    os.close(reader)
    stream = LossyStream(writer)
    for _ in range(3):
        stream.write("lost\n")
    with (tmp_path / "log").open("w") as file:
        os.dup2(file.fileno(), writer)
    stream.write("kept\n")
    os.close(writer)
    report, line = (tmp_path / "log").read_text().splitlines()
    assert (json.loads(report)["count"], line) == (3, "kept")


def test_a_stalled_reader_does_not_block_and_a_cut_line_is_terminated():
    reader, writer = os.pipe()
    stream, size = LossyStream(writer), 1 << 21
    stream.write("x" * size + "\n")
    assert 0 < len(os.read(reader, size)) < size
    stream.write("kept\n")
    end, report, line = os.read(reader, size).splitlines()
    os.close(reader)
    os.close(writer)
    assert (end, json.loads(report)["event"], line) == (b"", "log_lines_dropped", b"kept")


def test_a_log_file_that_hangs_blocks_nothing_and_reports_what_it_lost(tmp_path, monkeypatch):
    path = tmp_path / "log"
    with path.open("w") as file, Gate() as disk:
        lossy = LossyStream(file.fileno())
        write = lossy.write
        monkeypatch.setattr(lossy, "write", lambda line: disk() or write(line))
        stream = FileStream(lossy)
        stream.write("first\n")
        wait_for(lambda: disk.calls, "the first write")
        for _ in range(1005):
            stream.write("queued\n")
        disk.open()
        wait_for(lambda: path.read_text().count("queued") == 1000, "the queued lines")
        stream.write("last\n")
        wait_for(lambda: path.read_text().endswith("last\n"), "the last line")
    assert json.loads(path.read_text().splitlines()[-2])["count"] == 5
