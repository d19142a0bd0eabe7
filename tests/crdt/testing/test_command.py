"""``python -m crdt.testing`` tests an adapter, and tells a broken law from a broken adapter."""

import json
import re
import shlex
import subprocess
import sys
import time
from pathlib import Path

import pytest

from crdt.testing import command
from crdt.testing.command import main
from tests.support.slow_cases import slow_except_every

pytestmark = pytest.mark.extended

ADAPTER = [sys.executable, "-S", str(Path(__file__).with_name("set_adapter.py"))]
RECORDED = Path(__file__).parents[2] / "data/kit/replays-2.1.jsonl"
"""Histories and their broken laws, as release 2.1 wrote them. Never regenerate this file."""
REPLAYS = [json.loads(line) for line in RECORDED.read_text("utf-8").splitlines()]


def checked(fault, *options):
    return main(["--budget", "3", *options, "--", *ADAPTER, fault])


def test_a_correct_adapter_passes_and_shows_progress_and_counts(capsys, monkeypatch):
    monkeypatch.setattr(command, "_PROGRESS_SECONDS", 0)
    assert checked("none") == 0
    printed = capsys.readouterr()
    assert printed.out.startswith("set: 13 of 13 laws held\n")
    assert re.search(r"'add again': [1-9]\d* ran, [1-9]\d* skipped", printed.out)
    assert "checked 2 schedules" in printed.err


def replays_in(printed):
    return [shlex.split(line) for line in re.findall(r"python -m crdt.testing (.*)", printed)]


def test_an_operation_that_never_ran_fails_the_check(capsys):
    assert checked("idle") == 2
    printed = capsys.readouterr()
    assert "laws held, but 'add again' never ran" in printed.out
    assert re.search(r"error: .*'add again' never ran.*check its precondition", printed.err)


def test_an_operation_that_the_budget_missed_fails_the_check(capsys):
    operations = {"add": ["key"]} | {f"add {number}": ["key"] for number in range(8)}
    described = json.dumps({"operations": operations, "commands": ["receive"]})
    assert checked(described, "--budget", "1", "--longest", "2") == 2
    assert "no schedule included it; raise --budget" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("fault", "repeats", "status"),
    [("none", 1, 0), ("idle", 1, 2), ("late skip", 1, 2), ("late skip", 2, 0)],
)
def test_a_replay_fails_if_its_history_skips_each_call_of_an_operation(
    fault, repeats, status, capsys
):
    """The laws repeat a late skip's operation at other times, at which it does run."""
    events = [["Do", 0, "add", ["k"], 1]] + [["Do", 0, "add again", ["k"], 1]] * repeats
    assert checked(fault, "--replay", json.dumps({"replicas": 2, "events": events})) == status
    complaint = "error: the replay skipped every call of 'add again'"
    assert (complaint in capsys.readouterr().err) == bool(status)


def test_only_a_replay_shows_the_log_of_the_adapter(capsys):
    assert checked("none") == 0
    assert "last words" not in capsys.readouterr().err
    assert checked("none", "--replay", '{"replicas":2,"events":[["Do",0,"add",["k"],1]]}') == 0
    assert "last words" in capsys.readouterr().err


def test_only_a_meaning_finds_a_loss_on_which_the_replicas_agree(capsys):
    described = {"commands": ["copy", "merge"]}
    assert main(["--budget", "3", "--", *ADAPTER, "forget", json.dumps(described)]) == 0
    summary = capsys.readouterr().out
    assert 'only agreement was checked; name a "meaning"' in summary
    assert 'skipped (needs "dump" and "load"): round trip' in summary
    described["meaning"] = "everything_added"
    assert main(["--budget", "3", "--", *ADAPTER, "forget", json.dumps(described)]) == 1
    printed = capsys.readouterr().out
    assert "the law 'meaning' is broken" in printed
    assert "only agreement" not in printed


def test_null_stands_for_an_absent_field(capsys):
    assert checked("nulls") == 0
    assert capsys.readouterr().out.startswith("set: 13 of 13 laws held\n")


@pytest.mark.parametrize("request_name", ["do", "receive", "merge", "copy", "dump", "invariant"])
def test_a_crash_gives_its_request_and_a_history_that_replays_it(request_name, capsys):
    assert checked(f"exit in {request_name}", "--budget", "30") == 2
    printed = capsys.readouterr()
    assert re.search(rf'exited with status 1\n  request: .*"{request_name}"', printed.err)
    assert printed.err.endswith("last words\n")
    assert printed.out.startswith("set: the adapter stopped\n\nhistory (")
    assert "is broken" not in printed.out
    (replay,) = replays_in(printed.out)
    assert len({event[3][0] for event in json.loads(replay[1])["events"] if event[0] == "Do"}) > 1
    assert main(replay) == 2
    assert f'"command": "{request_name}"' in capsys.readouterr().err


def test_a_hang_gives_a_history_whose_replay_keeps_the_timeout(capsys):
    assert checked("sleep in merge", "--timeout", "5") == 2
    printed = capsys.readouterr()
    assert re.search(r'within 5 s.*\n  request: .*"merge"', printed.err)
    (replay,) = replays_in(printed.out)
    assert replay[:3] == ["--timeout", "5", "--replay"]


@pytest.mark.parametrize("request_name", ["copy", "merge", "free"])
def test_a_wrong_reply_to_a_queued_request_names_that_request(request_name, capsys):
    assert checked(f"nonsense in {request_name}") == 2
    found = re.search(r"request: (.*)\n  output:  (.*)", capsys.readouterr().err)
    request, reply = map(json.loads, found.groups())
    assert request["command"] == request_name
    assert reply == {"seq": request["seq"], "nonsense": 1}


@pytest.mark.parametrize(
    "fault",
    slow_except_every(
        2, ["error in merge", "error in copy", "exit in merge", "always exit in merge"]
    ),
)
def test_queued_requests_give_the_same_report_as_single_ones(fault, capsys, monkeypatch):
    arguments = ["--budget", "3", "--", *ADAPTER, fault, '{"commands": ["copy", "merge"]}']
    queued = main(arguments), capsys.readouterr().out
    monkeypatch.setattr(command, "start_pipelining", lambda *_: False)
    assert (main(arguments), capsys.readouterr().out) == queued
    assert replays_in(queued[1])


def test_a_search_sends_several_requests_in_each_round_trip(tmp_path, monkeypatch):
    monkeypatch.setattr("crdt.testing.adapter._TRIAL_SECONDS", 30, raising=False)
    counts = tmp_path / "counts"
    adapter = [*ADAPTER, "reads and counts", str(counts), '{"commands": ["copy", "merge"]}']
    assert main(["--budget", "3", "--", *adapter]) == 0
    batches = list(map(int, counts.read_text("utf-8").split()))
    assert sum(batches) > 2 * len(batches)


@pytest.mark.parametrize(
    "fault", ["reads chunks", "reads one", "reads backwards", "reads ahead of slow merges"]
)
def test_an_adapter_that_takes_one_request_at_a_time_passes(fault, monkeypatch):
    monkeypatch.setattr("crdt.testing.adapter._TRIAL_SECONDS", 0.5)
    assert checked(fault) == 0


@pytest.mark.parametrize("record", REPLAYS, ids=lambda record: record["fault"])
def test_a_replay_of_release_2_1_breaks_the_same_laws(record, capsys):
    assert checked(record["fault"], "--replay", record["replay"]) == 1
    broken = re.findall(r"the law '(.*)' is broken", capsys.readouterr().out)
    assert set(broken) >= set(record["broken"])
    assert checked("none", "--replay", record["replay"]) == 0


@pytest.mark.parametrize(
    ("called", "printed"),
    [
        ("{}/on-path/crdt-test", "crdt-test"),
        ("tools/crdt-test", "tools/crdt-test"),
        ("{}/crdt/testing/__main__.py", "python3.15 -m crdt.testing"),
    ],
)
def test_a_printed_replay_begins_with_the_name_that_was_called(
    called, printed, tmp_path, capsys, monkeypatch
):
    (tmp_path / "on-path").mkdir()
    (tmp_path / "on-path/crdt-test").touch(0o755)
    replay = ["--replay", REPLAYS[0]["replay"], "--", *ADAPTER, REPLAYS[0]["fault"]]
    with monkeypatch.context() as patch:
        patch.setenv("PATH", str(tmp_path / "on-path"))
        patch.setattr("signal.signal", lambda *_: None)
        patch.setattr(sys, "argv", [called.format(tmp_path), *replay])
        patch.setattr(sys, "orig_argv", ["python3.15"])
        with pytest.raises(SystemExit, match="1"):
            command.run()
    assert f"\n{printed} --replay " in capsys.readouterr().out


@pytest.mark.parametrize(
    ("fault", "words"),
    [("overwrite", "is broken"), ("dump", "'round trip' is broken"), ("invariant", "not empty")],
)
def test_a_broken_law_is_reported_with_a_command_that_replays_it(fault, words, capsys):
    assert checked(fault) == 1
    printed = capsys.readouterr().out
    assert words in printed
    assert "check_laws" not in printed
    replay = shlex.split(re.search(r"python -m crdt.testing (.*)", printed)[1])
    assert main(replay) == 1
    assert main([*replay[:-1], "none"]) == 0


def test_an_error_of_the_library_is_a_violation_with_its_stack(capsys):
    events = [["Do", 0, "add", [element], 1] for element in "klm"]
    assert checked("throw", "--replay", json.dumps({"replicas": 2, "events": events})) == 1
    assert "Error: full\n    at add (set.js:1)" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("fault", "words"),
    [
        ("crash", "exited with status 3"),
        ("signal", "was ended by signal 9"),
        ("stray", "output:  debug: adding"),
        ("no view", 'without a "view"'),
        ("unknown field", 'unexpected field "mesages"'),
        ("messages", "no array"),
        ("silent", 'without "messages"'),
        ("nan", "no JSON object"),
        ("seq", 'did not repeat the "seq"'),
    ],
)
def test_a_broken_adapter_gets_an_error_with_the_request_and_its_log(fault, words, capsys):
    assert checked(fault) == 2
    printed = capsys.readouterr()
    assert words in printed.err
    assert re.search(r'request: .*"command": "do".*"operation": "add"', printed.err)
    assert printed.err.endswith("last words\n")
    assert bool(printed.out) == (fault in {"crash", "signal"})  # only these have a history


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text("utf-8").split()[2] != "Z"
    except FileNotFoundError, ProcessLookupError:
        return False


@pytest.mark.linux("/proc")
def test_a_hanging_adapter_is_ended_with_its_children(capsys):
    assert checked("hang", "--timeout", "5") == 2
    error = capsys.readouterr().err
    assert "did not reply within 5 s" in error
    pids = re.search(r"pids (\d+) (\d+)", error).groups()
    deadline = time.monotonic() + 30
    while any(map(is_running, pids)):
        assert time.monotonic() < deadline
        time.sleep(0.01)


@pytest.mark.parametrize(
    ("description", "words"),
    [
        ({"protocol": 2}, '"protocol": 1'),
        ({"operations": []}, '"operations" as an object'),
        ({"operations": {"add": "key"}}, "as an array"),
        ({"operations": {"add": ["word"]}}, "choose from index, letter, key, flag"),
        ({"commands": ["merge"]}, 'needs "copy"'),
        ({"commands": ["copy"]}, '"receive" or "merge"'),
        ({"commands": ["do"]}, "list only receive"),
        ({"delivery": "total"}, "causal, fifo, any"),
        ({"name": None}, 'must give "name"'),
        ({"meaning": "counter"}, '"meaning" from add_wins, everything_added'),
        ({"meaning": "total"}, "total needs operations named increment and decrement"),
        ({"meaning": "add_wins", "operations": {"add": None}}, "add(), which does not fit"),
        ({"meaning": "add_wins", "operations": {"add": [[[1]]]}}, "add([1]), which does not fit"),
        ({"meaning": "sequence", "operations": {"insert": ["key"] * 2}}, "insert(index, value)"),
        ({"meaning": "last_put", "operations": {"put": ["index", "key"]}}, "must be a string"),
        ({"meaning": "total", "operations": {"increment": []}}, '"view" as a number'),
        ({"duplicate": True}, "unknown field 'duplicate'"),
    ],
)
def test_a_wrong_description_is_explained(description, words, capsys):
    assert checked(json.dumps(description)) == 2
    assert words in capsys.readouterr().err


@pytest.mark.parametrize(
    "schedule",
    [
        '{"replicas":2,"events":[["Do",0',
        '{"replicas":9,"events":[]}',
        '{"replicas":2,"events":[["Receive","a",0]]}',
        '{"replicas":2,"events":[["Do",0,"renamed",[],1]]}',
    ],
)
def test_a_damaged_schedule_is_rejected(schedule, capsys):
    assert checked("none", "--replay", schedule) == 2
    assert re.search(r"^error: .*schedule", capsys.readouterr().err, re.MULTILINE)


def test_the_module_runs_as_a_program_and_names_a_missing_adapter(tmp_path):
    arguments = [sys.executable, "-m", "crdt.testing", "--", tmp_path / "missing"]
    ended = subprocess.run(arguments, capture_output=True, text=True, check=False)
    assert ended.returncode == 2
    assert ended.stderr.endswith("missing: No such file or directory\n")
