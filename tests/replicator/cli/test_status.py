"""``replicator status``: exit statuses, output and ``--watch``."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from replicator.address import UnixAddress
from replicator.gossip.origins.decisions import Subject
from replicator.reports.diagnosis.findings import with_findings
from tests.replicator.cli.command import CommandResult, run
from tests.support.decisions import decision, shown
from tests.support.fake_views import (
    FakeViews,
    ServedViews,
    cluster,
    peer,
    side,
)

Capture = pytest.CaptureFixture[str]
ROOT = Path(__file__).parents[3]


def status(capsys: Capture, served: ServedViews, *more: str) -> CommandResult:
    """Run ``replicator status`` against ``served``."""
    return run(capsys, "status", "--agent", served.address, *more)


def in_transit(seconds: float, *, late: bool = False) -> dict[str, Any]:
    return {"cluster": "tundra", "seconds": seconds, "late": late}


# ---- Exit status ---------------------------------------------------------------------------------


def test_status_exits_0_with_empty_stderr_if_no_cluster_is_stale(
    capsys: Capture, served: ServedViews
) -> None:
    done = status(capsys, served)
    assert (done.status, done.err) == (0, "")


@pytest.mark.covers("EC01", "EC81")
def test_a_stale_cluster_is_named_and_exits_1(capsys: Capture, served: ServedViews) -> None:
    stale = cluster("fjord", state="stale", staleness_seconds=61.2)
    served.views.status_document["clusters"][0] = stale
    done = status(capsys, served)
    assert done.status == 1
    assert "cluster fjord: stale, no heartbeat for 61 s" in done.error


def test_a_lagging_cluster_and_a_reconnecting_link_are_shown_and_exit_0(
    capsys: Capture, served: ServedViews
) -> None:
    document = served.views.status_document
    document["clusters"][0] |= {"state": "lagging", "via": "tundra"}
    document["peers"][0] = peer("fjord", state="connecting", digest_equal=None)
    done = status(capsys, served)
    assert (done.status, done.err) == (0, "")
    row = next(line for line in done.out.splitlines() if line.startswith("fjord"))
    assert "lagging" in row
    assert "connecting" in row


def test_a_peer_unreachable_for_three_seconds_exits_1_despite_a_relay(
    capsys: Capture, served: ServedViews
) -> None:
    document = served.views.status_document
    document["clusters"][0]["via"] = "tundra"
    for seconds, expected in ((1.0, 0), (3.0, 1)):
        row = peer("fjord", state="unreachable", unreachable_seconds=seconds, digest_equal=None)
        document["peers"][0] = row
        done = status(capsys, served)
        assert done.status == expected
        assert "CONVERGED  yes, among connected peers (" in done.out
    assert "peer fjord: not reachable for 3.0 s" in done.error


@pytest.mark.parametrize("form", ["table", "json", "wide", "yaml"])
def test_a_never_connected_peer_is_named_and_exits_1(
    capsys: Capture, served: ServedViews, form: str
) -> None:
    document = served.views.status_document
    document["peers"][1] = peer("tundra", state="never_connected", digest_equal=None)
    document["clusters"][2] = cluster("tundra", state="unknown", head=None)
    done = status(capsys, served, "-o", form)
    assert done.status == 1
    assert "peer tundra: never connected (https://tundra.mesh.example:7443)" in done.error
    assert "tundra" in done.out


@pytest.mark.covers("EC81")
def test_an_unreachable_agent_exits_3_with_empty_stdout(
    capsys: Capture, served: ServedViews
) -> None:
    address = served.address
    served.stop()
    for form in ("table", "json"):
        done = run(capsys, "status", "--agent", address, "-o", form)
        assert (done.status, done.out) == (3, "")
        assert "cannot reach an agent" in done.error
        assert "start it" in done.error


def test_no_agent_at_the_default_address_suggests_a_context(capsys, tmp_path, monkeypatch) -> None:
    address = f"unix:{tmp_path}/none"
    assert "--context" not in run(capsys, "status", "--agent", address).error
    monkeypatch.setattr("replicator.reports.api.client.DEFAULT_AGENT", address)
    done = run(capsys, "status", "--agent", address)
    assert done.status == 3
    assert "for Kubernetes, run `replicator --context NAME COMMAND`" in done.error


def test_a_certificate_rejected_by_a_peer_exits_4(capsys: Capture, served: ServedViews) -> None:
    error = {
        "code": "certificate_refused",
        "message": "own certificate expired",
        "reason": "expired",
        "cure": "renew it",
    }
    refused = peer("fjord", state="refused", last_error=error, digest_equal=None)
    served.views.status_document["peers"][0] = refused
    served.views.status_document["clusters"][2]["state"] = "stale"
    done = status(capsys, served)
    assert done.status == 4
    first = done.err.splitlines()[0]
    assert first.startswith("replicator: cluster mesa: its agent's certificate has expired")
    assert "peer fjord: refused: own certificate expired; issue mesa a new certificate" in first


def test_permission_denied_on_the_socket_exits_4(capsys: Capture, tmp_path: Path) -> None:
    if os.geteuid() == 0:
        pytest.skip("root may open everything")
    path = tmp_path / "op.sock"
    with ServedViews(FakeViews(), UnixAddress(str(path))):
        path.chmod(0)
        assert run(capsys, "status", "--agent", f"unix:{path}").status == 4


def test_an_unknown_option_exits_2_with_the_usage(capsys: Capture) -> None:
    done = run(capsys, "status", "--bogus")
    assert (done.status, done.out) == (2, "")
    assert "Usage" in done.err


@pytest.mark.parametrize("address", ["nowhere", "127.0.0.1:99999", "unix:"])
def test_an_invalid_agent_address_exits_2(capsys: Capture, address: str) -> None:
    done = run(capsys, "status", "--agent", address)
    assert (done.status, done.out) == (2, "")
    assert "is not an address" in done.error


def test_the_agent_address_can_be_a_unix_socket_from_the_environment(
    capsys: Capture, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with ServedViews(FakeViews(), UnixAddress(str(tmp_path / "op.sock"))) as agent:
        monkeypatch.setenv("REPLICATOR_AGENT", agent.address)
        done = run(capsys, "status", "-o", "json")
    assert done.status == 0
    assert done.document["agent"]["cluster"] == "mesa"


# ---- Output --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("role", "holder", "expected"),
    [
        ("leader", "3f2a", "leader, the lease is held by this agent"),
        ("standby", "77aa", "standby, the lease is held by instance 77aa"),
        ("standby", "", "standby, nobody holds the lease"),
    ],
)
def test_the_role_line_names_the_lease_holder(
    capsys: Capture, served: ServedViews, role: str, holder: str, expected: str
) -> None:
    served.views.status_document["agent"] |= {"role": role, "lease_holder": holder}
    assert f"ROLE       {expected}" in status(capsys, served).out.splitlines()


@pytest.mark.extended
def test_the_table_shows_the_summary_and_one_row_per_cluster(
    capsys: Capture, served: ServedViews
) -> None:
    lines = status(capsys, served).out.splitlines()
    assert lines[:7] == [
        "CLUSTER    mesa (clusterset prod, region us-east-1)",
        "AGENT      0.1.0, instance 3f2a, epoch 1, since 2025-12-02T05:00:00.000Z",
        "READY      yes",
        "CONVERGED  yes (digest cdcdcdcdcdcdcdcd)",
        "PEERS      2 of 2 connected",
        "SOURCE     kubernetes, synced, last event 3.5 s ago",
        "TARGET     mcs, synced, last event 3.5 s ago",
    ]
    titles, fjord, mesa = lines[8:11]
    assert titles.split() == [
        *("CLUSTER", "STATE", "LAST", "HEARD", "ELEMENTS", "SERVICES", "P50", "P99", "VIA", "LINK"),
        *("RTT", "DIGEST", "PATH"),
    ]
    assert fjord.split() == [
        *("fjord", "fresh", "200", "ms", "1200", "40", "82", "ms", "104", "ms", "fjord"),
        *("connected", "81", "ms", "equal", "-"),
    ]
    assert mesa.split()[:2] == ["mesa", "self"]


def test_the_table_lists_only_decisions_that_are_in_effect(
    capsys: Capture, served: ServedViews
) -> None:
    until = 1_764_655_200_000_000_000
    made = [
        (decision("drain", Subject("fjord"), "drained", until=until), True),
        (decision("drain", Subject("tundra"), "undrained"), True),
        (decision("weight", Subject("tundra", "shop", "cart"), 30), True),
        (decision("weight", Subject("tundra"), 5, until=until), False),
        (decision("stale", Subject(), "withdraw"), True),
        (decision("member", Subject("old"), "forgotten"), True),
    ]
    served.views.decision_rows = [shown(one, holds=holds) for one, holds in made]
    by = f"{made[0][0].by} since 1970-01-01T00:00:00.000Z"
    assert status(capsys, served).out.splitlines()[7:12] == [
        f"DECIDED    fjord drained by {by} until 2025-12-02T06:00:00.000Z",
        f"DECIDED    shop/cart of tundra weight 30 by {by}",
        f"DECIDED    all clusters stale withdraw by {by}",
        f"DECIDED    old forgotten by {by}",
        "",
    ]
    served.views.decision_rows *= 2
    assert "DECIDED    3 more, see replicator history" in status(capsys, served).out


@pytest.mark.extended
def test_the_table_shows_unready_diverged_and_unsynced_states(
    capsys: Capture, served: ServedViews
) -> None:
    served.views.status_document |= {"converged": False, "target": side("none", synced=False)}
    served.views.status_document["agent"] |= {"ready": False, "reasons": ["draining"]}
    served.views.status_document["target"]["resources"] = []
    served.views.status_document["peers"].append(peer("new", state="never_connected"))
    done = status(capsys, served)
    assert "READY      no: draining" in done.out
    assert "CONVERGED  no (digest cdcdcdcdcdcdcdcd)" in done.out
    assert "TARGET     none, not synced" in done.out
    assert "never connected" in next(row for row in done.out.splitlines() if row[:3] == "new")


def test_changes_in_transit_are_shown_with_their_age_and_exit_0(
    capsys: Capture, served: ServedViews
) -> None:
    served.views.status_document["peers"][0]["in_transit"] = in_transit(0.4)
    done = status(capsys, served)
    assert (done.status, done.err) == (0, "")
    assert "CONVERGED  yes, changes in transit for 400 ms" in done.out


def test_convergence_is_unknown_before_the_first_digest_comparison(
    capsys: Capture, served: ServedViews
) -> None:
    served.views.status_document |= {"converged": None, "digest": ""}
    served.views.status_document["agent"]["region"] = None
    lines = status(capsys, served).out.splitlines()
    assert lines[0] == "CLUSTER    mesa (clusterset prod)"
    assert "CONVERGED  not known yet" in lines


def test_wide_output_adds_region_tombstone_and_head_age_columns(
    capsys: Capture, served: ServedViews
) -> None:
    out = status(capsys, served, "-o", "wide").out
    for word in ("REGION", "TOMBSTONES", "MAX", "HEAD AGE", "fjord:1764655200000000000"):
        assert word in out


def test_json_is_the_agents_document_with_sorted_keys(capsys: Capture, served: ServedViews) -> None:
    done = status(capsys, served, "-o", "json")
    assert done.document == with_findings(served.views.status_document)
    assert done.out == json.dumps(done.document, indent=2, sort_keys=True) + "\n"


@pytest.mark.extended
def test_terminal_escapes_from_remote_clusters_are_escaped(
    capsys: Capture, served: ServedViews
) -> None:
    error = {"code": "x", "message": "\x1b[2Jevil\u202e\n", "cure": "c"}
    served.views.status_document["clusters"][0]["region"] = "\x1b]0;title\x07"
    served.views.status_document["peers"][0] |= {"state": "refused", "last_error": error}
    done = status(capsys, served, "-o", "wide")
    assert "\x1b" not in done.out + done.err
    assert "\u202e" not in done.err
    assert "\\x1b[2Jevil" in done.error


# ---- Watching, signals and pipes -----------------------------------------------------------------


def test_watch_in_json_prints_one_line_per_poll_and_exits_as_the_last_poll(
    capsys: Capture, served: ServedViews
) -> None:
    served.views.status_document["converged"] = False
    more = ("--watch", "--count", "3", "--interval", "0.01", "-o", "json")
    done = status(capsys, served, *more)
    assert done.status == 1
    assert [json.loads(line)["converged"] for line in done.out.splitlines()] == [False] * 3
    assert done.err.count("digests differ") == 3


def test_watch_prints_the_table_once_per_poll(capsys: Capture, served: ServedViews) -> None:
    done = status(capsys, served, "--watch", "--count", "2", "--interval", "0.01")
    assert done.status == 0
    assert done.out.count("CONVERGED") == 2
    assert "\x1b" not in done.out


def start(*arguments: str) -> subprocess.Popen[bytes]:
    """Start the CLI in a subprocess."""
    return subprocess.Popen(
        [sys.executable, "-m", "replicator", *arguments],
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )


@pytest.mark.extended
def test_ctrl_c_exits_130_without_a_traceback(served: ServedViews) -> None:
    with start("status", "--agent", served.address, "--watch", "-o", "json") as process:
        assert process.stdout is not None
        process.stdout.readline()
        process.send_signal(signal.SIGINT)
        _, err = process.communicate(timeout=20)
    assert process.returncode == 130
    assert b"Traceback" not in err


@pytest.mark.extended
def test_a_broken_pipe_causes_no_traceback(served: ServedViews) -> None:
    served.views.status_document["clusters"] = [cluster(f"c{n}") for n in range(3000)]
    with start("status", "--agent", served.address) as process:
        assert process.stdout is not None
        process.stdout.readline()
        process.stdout.close()
        assert process.stderr is not None
        err = process.stderr.read()
        process.wait(timeout=20)
    assert process.returncode in {0, 141}
    assert b"Traceback" not in err
    assert b"BrokenPipe" not in err


def test_shadow_mode_is_summarized_in_one_line(capsys: Capture, served: ServedViews) -> None:
    assert "SHADOW" not in status(capsys, served).out
    delay = {"ours": {"p50": 0.0}, "theirs": {"p50": 420.0}}
    shadow = {"services": 415, "agree": 412, "canary": ["dev-*"], "delay_ms": delay}
    served.views.status_document["shadow"] = shadow
    done = status(capsys, served)
    (line,) = [one for one in done.out.splitlines() if one.startswith("SHADOW")]
    assert line.split(maxsplit=1)[1] == (
        "412 of 415 services agree; median lag: Replicator 0.0 ms, existing controller 420 ms; "
        "written: dev-*"
    )
    assert done.status == 0


def test_status_gives_the_cause_of_a_fault_that_the_previous_release_reports(
    capsys, served, monkeypatch
):
    document = json.loads((ROOT / "tests/data/releases/status.json").read_text())
    problem = {"code": "journal_failing", "message": "the disk is full", "cure": "free space"}
    document["problems"] = [problem]
    document["findings"].append(problem | {"exit_status": 1, "about": None, "key": "disk"})
    monkeypatch.setattr("replicator.reports.api.client.AgentClient.status", lambda _: document)
    done = status(capsys, served)
    assert (done.status, done.err.count("the disk is full; free space")) == (1, 1)
