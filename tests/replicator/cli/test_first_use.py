"""Mistyped names, habits from kubectl, narrow terminals and pipes."""

import io
import sys

import pytest
import yaml

from replicator.cli.console.output import emit, say, table
from tests.replicator.cli.command import run
from tests.support.fake_views import FakeViews, ServedViews, cluster, item, peer


@pytest.fixture
def served():
    views = FakeViews()
    views.items = [item()]
    views.service_rows = [{"namespace": "shop", "service": "cart", "clusters": []}]
    with ServedViews(views) as agent:
        yield agent


@pytest.mark.parametrize(
    ("command", "typo", "name"),
    [
        ("endpoints --cluster", "fjrod", "fjord"),
        ("endpoints -n", "shpo", "shop"),
        ("watch --cluster", "fjrod", "fjord"),
        ("watch -n", "shpo", "shop"),
        ("watch", "shop/crat", "shop/cart"),
        ("release tundra --service", "shop/crat", "shop/cart"),
    ],
)
@pytest.mark.parametrize("is_known", [False, True])
def test_only_an_unknown_name_gets_a_warning(capsys, served, command, typo, name, is_known):
    served.views.items = []
    if command.startswith("watch"):
        served.when_watched(served.close_soon)
    done = run(capsys, *command.split(), name if is_known else typo, "--agent", served.address)
    assert ("warning" in done.err) == (f"did you mean {name}?" in done.err) == (not is_known)


@pytest.mark.parametrize(
    ("command", "hint"),
    [
        ("help", "`replicator --help`"),
        ("help drain", "`replicator drain --help`"),
        ("version", "`replicator --version`"),
        ("get endpoints", "`replicator endpoints`"),
        ("status --json", "use -o json"),
    ],
)
def test_a_command_of_another_tool_gets_a_hint(capsys, command, hint):
    done = run(capsys, *command.split())
    assert (done.status, hint in done.err, "forget" in done.err) == (2, True, False)


def test_endpoints_of_a_namespace_are_ordered_by_cluster_and_number(capsys, served):
    items = [item("10.0.0.13"), item("10.0.0.14", tag="mesa:1"), item("10.0.0.2")]
    served.views.items = [*items, item(namespace="web")]
    _, *lines = run(capsys, "endpoints", "-n", "shop", "--agent", served.address).out.splitlines()
    assert [line.split()[3] for line in lines] == ["10.0.0.2", "10.0.0.13", "10.0.0.14"]


@pytest.mark.parametrize("form", ["json", "yaml"])
def test_endpoints_of_a_silent_cluster_have_notes(capsys, served, form):
    served.views.status_document |= {
        "clusters": [cluster("fjord", state="lagging", staleness_seconds=17.0)],
    }
    done = run(capsys, "endpoints", "-o", form, "--agent", served.address)
    note = "fjord was last heard 17 s ago, so its endpoints may have changed"
    assert yaml.safe_load(done.out) == {"items": [item()], "notes": [note]}
    assert done.error == note


@pytest.mark.parametrize("command", ["status", "peers", "clusters", "endpoints", "lag"])
@pytest.mark.parametrize("form", ["table", "wide"])
def test_output_fits_a_terminal_of_80_columns(capsys, monkeypatch, served, command, form):
    name = "production-ap-southeast-2"
    error = {"code": "unreachable", "message": "connection refused " * 9, "cure": ""}
    served.views.status_document["clusters"].append(cluster(name))
    served.views.status_document["peers"].append(peer(name, last_error=error))
    served.views.items = [item("2001:db8:1234:5678:9abc:def0:1234:5678", tag=f"{name}:{10**18}")]
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("TERM", "dumb")
    piped = run(capsys, command, "-o", form, "--agent", served.address).out
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    shown = run(capsys, command, "-o", form, "--agent", served.address).out
    assert max(map(len, shown.splitlines())) <= 80 < max(map(len, piped.splitlines()))
    assert name in shown.split()
    assert {word.rstrip(":") for word in shown.split()} <= {w.rstrip(":") for w in piped.split()}


@pytest.mark.parametrize("write", [say, emit, lambda text: table([text], [])])
def test_output_reaches_a_pipe_at_once(monkeypatch, write):
    pipe = io.BytesIO()
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(pipe))
    write("change")
    assert b"change" in pipe.getvalue()


def test_dumps_joined_without_a_separator_are_reported_where_the_second_begins(capsys, tmp_path):
    (tmp_path / "both.yaml").write_text("apiVersion: v1\nkind: Service\n" * 2)
    error = run(capsys, "encode", tmp_path / "both.yaml", "--cluster", "mesa").error
    assert "both.yaml:3: " in error
    assert "a line of ---" in error


@pytest.mark.parametrize("flags", [[], ["--yes"]])
def test_forget_without_a_terminal_asks_for_yes(capsys, served, flags):
    done = run(capsys, "forget", "tundra", *flags, "--agent", served.address)
    assert ("pass --yes" in done.err) == (not flags)
