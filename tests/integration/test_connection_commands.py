"""The open connections in the output of `drain`, `explain` and `doctor`, with running agents."""

import pytest

from replicator.cli import drain_connections
from replicator.dataplane.connections.census import NoCensus
from replicator.dataplane.node_agent.data_plane import BYPASS
from tests.integration.drain_fixtures import NO_DELAY, NODE, Census, cli  # noqa: F401 - a fixture

CLOSING = "drain", "fjord", "--wait", "--close-connections-after=0s"


@pytest.fixture
def counts(agents, cli, monkeypatch):  # noqa: F811
    monkeypatch.setattr(drain_connections, "_RETRY_SECONDS", 0)

    def install(**censuses):
        for name, census in censuses.items():
            object.__setattr__(agents[name].views, "census", census)

    return install


@pytest.fixture
async def run(agents, cli):  # noqa: F811
    """Runs commands once no service depends on fjord."""
    (agents.folder / "fjord" / "source" / "pay.yaml").unlink()
    await agents.wait_replicated("fjord", "10.20.1.4")
    return cli


@pytest.mark.parametrize("words", [(), ("--wait",), ("--close-connections-after=5s",)])
async def test_a_drain_without_node_agents_says_that_open_connections_stay(run, words):
    done = await run("drain", "fjord", *words)
    assert done.status == 0
    assert "only new connections move in mesa, tundra, and open ones stay" in done.err
    assert "node agents" not in done.err, "these agents read directories"


async def test_explain_and_doctor_say_that_open_connections_stay_in_kubernetes(run, monkeypatch):
    monkeypatch.setattr("replicator.cli.explain._has_kubernetes", lambda _: True)
    monkeypatch.setattr(
        "replicator.reports.diagnosis.findings.has_source_directory", lambda _: False
    )
    assert "open ones stay" not in (await run("doctor")).out
    await run("drain", "fjord", "--wait")
    for words in (("explain", "shop/cart"), ("doctor",)):
        assert "open ones stay" in (await run(*words)).out


async def test_a_drain_with_a_delay_waits_until_no_connection_remains(run, counts):
    counts(mesa=Census(6, 2, 0), tundra=Census(0))
    done = await run(*CLOSING)
    assert done.status == 0
    assert "waiting for 2 open connections: 2 to shop/cart (to be closed)" in done.err
    assert "no connection to fjord remains open in mesa, tundra" in done.err


async def test_a_drain_prints_the_awaited_connections_only_when_they_change(run, counts):
    counts(mesa=Census(6, 6, 6, 2, 2, 0), tundra=Census(0))
    done = await run(*CLOSING)
    assert [done.err.count(f"waiting for {number} open") for number in (6, 2)] == [1, 1]


async def test_a_drain_without_a_delay_reports_the_connections_and_succeeds(run, counts):
    counts(mesa=Census(0, uncounted=[NODE]), tundra=Census(6, stay=NO_DELAY))
    done = await run("drain", "fjord", "--wait")
    assert done.status == 0
    assert f"tundra still have 6 open connections: 6 to shop/cart ({NO_DELAY})" in done.err
    assert "open connections on node n1 of mesa are unknown: it is IPVS" in done.err
    assert "remains open" not in done.err


async def test_a_drain_without_a_delay_does_not_say_that_annotated_services_stay(run, counts):
    counts(mesa=Census(6))
    done = await run("drain", "fjord")
    assert "open connections in mesa are closed only for Services annotated with" in done.err


async def test_a_drain_waits_for_the_closing_of_an_annotated_service(run, counts):
    counts(mesa=Census(6, 6, 0))
    done = await run("drain", "fjord", "--wait")
    assert (done.status, "no connection to fjord remains open in mesa" in done.err) == (0, True)


async def test_a_drain_with_a_delay_fails_if_connections_outlast_the_timeout(run, counts):
    counts(mesa=Census(0), tundra=Census(3, stay="no other usable endpoint exists"))
    done = await run(*CLOSING, "--timeout=3s", "--service=shop/cart")
    assert (done.status, "only partly drained" in done.out) == (1, True)
    assert "still have 3 open connections: 3 to shop/cart (no other usable" in done.err


@pytest.mark.slow
@pytest.mark.parametrize(
    "tundra",
    [{}, {"tundra": Census(0, uncounted=[NODE])}],
)
async def test_a_drain_with_a_delay_does_not_take_unknown_for_zero(run, counts, tundra):
    counts(mesa=Census(0), **tundra)
    done = await run(*CLOSING)
    assert (done.status, "connections to fjord may still be open" in done.err) == (1, True)
    assert "no connection to fjord remains open in mesa\n" in done.err


async def test_a_drain_with_a_delay_names_excluded_nodes_and_succeeds(run, counts):
    counts(mesa=Census(0), tundra=Census(0, excluded_nodes=NODE["nodes"]))
    done = await run(*CLOSING)
    assert done.status == 0
    assert "on node n1 of tundra are neither counted nor closed" in done.err
    assert "remains open in mesa, the covered nodes of tundra" in done.err


@pytest.mark.slow
async def test_an_evacuation_also_awaits_the_connections_of_the_drained_cluster(run, counts):
    counts(mesa=Census(0), tundra=Census(0), fjord=Census(1, 0))
    assert "waiting for 1 open connection" not in (await run(*CLOSING)).err
    assert "waiting for 1 open connection" in (await run(*CLOSING, "--evacuate")).err


async def test_explain_shows_the_connections_by_cluster_and_the_nodes_without_a_count(run, counts):
    counts(tundra=Census(6, stay=NO_DELAY, uncounted=[NODE]), mesa=Census(0))
    shown = (await run("explain", "shop/cart", "--at=tundra")).out
    assert f"Open connections: 6 to fjord ({NO_DELAY})." in shown
    assert "on node n1 of tundra are unknown" in shown
    assert "Open connections: none." in (await run("explain", "shop/cart")).out


async def test_a_drain_reports_the_connections_to_members_without_waiting_for_them(run, counts):
    counts(mesa=Census(0), tundra=Census(4, stay="members", awaited=False))
    done = await run(*CLOSING)
    assert (done.status, "tundra still have 4 open connections" in done.err) == (0, True)
    assert "no connection to fjord remains open in mesa\n" in done.err


async def test_a_drain_names_the_missing_node_agents_only_of_kubernetes_clusters(run, counts):
    counts(tundra=NoCensus())
    done = await run("drain", "fjord")
    assert "move in tundra, and open ones stay: no node agents run there" in done.err


async def test_a_closing_drain_says_unknown_and_exits_1_if_a_node_lacks_kube_proxy(run, counts):
    counts(mesa=Census(0), tundra=Census(0, uncounted=[NODE | {"reason": BYPASS}]))
    done = await run(*CLOSING, "--service=shop/cart")
    assert (done.status, "is drained" in done.out) == (1, False)
    assert f"open connections on node n1 of tundra are unknown: {BYPASS}" in done.err
