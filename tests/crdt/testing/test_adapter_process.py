"""An adapter that misuses its pipes gets an error that names the cause, and never hangs the kit."""

import runpy
import signal
import sys

import pytest

from crdt.testing import adapter_process, command
from crdt.testing.adapter_process import BrokenAdapter, started

LARGER_THAN_A_PIPE = "x" * 2**20


def error_of(script, timeout=30, **fields):
    with pytest.raises(BrokenAdapter) as raised, started(["sh", "-c", script], timeout) as adapter:
        adapter.ask("describe", **fields)
    return str(raised.value)


def test_two_lines_for_one_request_are_an_error():
    assert "more than one line" in error_of(r"""read line; printf '{"seq": 1}\nlog\n'""")


def test_an_adapter_that_reads_nothing_times_out():
    assert "did not reply within 0.1 s" in error_of("sleep 60", 0.1, text=LARGER_THAN_A_PIPE)


def test_an_adapter_that_exits_during_a_long_request_has_its_status_reported():
    assert "exited with status 7" in error_of("exit 7", text=LARGER_THAN_A_PIPE)


def test_an_adapter_that_closes_its_output_is_an_error(monkeypatch):
    monkeypatch.setattr(adapter_process, "_EXIT_SECONDS", 0.05)
    assert "closed its standard input or output" in error_of("exec >&-; sleep 60")


def test_long_requests_and_replies_in_one_batch_do_not_block_each_other():
    replies = []
    with started(["cat"], 30) as adapter:
        adapter.pipelined = True
        for _ in range(2):
            adapter.post(replies.append, "load", {"data": LARGER_THAN_A_PIPE})
        adapter.flush()
    assert replies == [{"command": "load", "data": LARGER_THAN_A_PIPE}] * 2


def test_a_reply_may_have_a_byte_order_mark_and_a_carriage_return_but_no_second_value():
    script = r"""read line; printf '\357\273\277{"seq": 1, "view": 2}\r\n'"""
    with started(["sh", "-c", script], 30) as adapter:
        assert adapter.ask("describe") == {"view": 2}
    assert "no JSON object" in error_of("""read line; echo '{"seq": 1} {}'""")


def test_an_endless_line_is_refused(monkeypatch):
    monkeypatch.setattr(adapter_process, "_LONGEST_REPLY", 2**20)
    assert "a line of more than 1 MiB" in error_of("cat /dev/zero")


@pytest.mark.parametrize("option", ["--budget", "--timeout"])
def test_a_limit_of_zero_is_a_usage_error(option, capsys):
    with pytest.raises(SystemExit, match="2"):
        command.main([option, "0", "--", "true"])
    assert f"{option} must be" in capsys.readouterr().err


def test_the_module_runs_the_command_and_takes_a_termination_for_an_interrupt(monkeypatch):
    handlers = {}
    monkeypatch.setattr(signal, "signal", handlers.__setitem__)
    monkeypatch.setattr(sys, "argv", ["crdt-test", "--", "true"])
    monkeypatch.setattr(
        command, "_check", lambda *_, **__: handlers[signal.SIGTERM](signal.SIGTERM, None)
    )
    with pytest.raises(SystemExit, match="130"):
        runpy.run_module("crdt.testing", run_name="__main__")
    monkeypatch.undo()  # pytest's own timeout restores its handler before the fixtures end.
