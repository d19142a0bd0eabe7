"""Complete agents: the ``networks`` and ``accept`` filters, overload and skipped addresses."""

import pytest

from replicator.daemon.build import Parts
from replicator.gossip.transport.base import PeerRefusedError
from replicator.gossip.transport.overload.load import FULL_QUEUES
from replicator.reports.api.views import Selection
from testbed.virtual.agent_harness import CLUSTERS, AgentHarness


def hidden(agent: Parts, cluster: str) -> int:
    """Return the number of a cluster's addresses that the agent filters out."""
    rows = agent.views.status()["clusters"]
    return next(row["addresses_hidden"] for row in rows if row["cluster"] == cluster)


@pytest.mark.covers("P40")
async def test_addresses_outside_networks_are_relayed_but_not_written_or_listed(
    agents: AgentHarness,
) -> None:
    agents.export("fjord", "10.20.1.4", "10.30.1.4")
    for cluster in CLUSTERS:
        lists = {"fjord": ["10.20.0.0/16"], "*": ["10.40.0.0/16"]}
        agents.settings = {"networks": lists} if cluster == "mesa" else {}
        await agents.start(cluster)
    await agents.until(lambda: all(map(agents.is_synced, CLUSTERS)))
    agents.network.firewall("tundra", "fjord")
    agents.network.firewall("fjord", "tundra")
    agents.network.sever("fjord", "tundra")
    feed = agents["mesa"].views.feed
    place = feed.place
    agents.export("tundra", "10.50.1.4")
    agents.export("tundra", "10.40.1.4", name="cart-bb2")
    await agents.until(lambda: agents.written("tundra") == {"fjord": ["10.20.1.4", "10.30.1.4"]})
    await agents.until(
        lambda: agents.written("mesa") == {"fjord": ["10.20.1.4"], "tundra": ["10.40.1.4"]}
    )
    watched = [change["item"]["address"] for _, change in feed.after(place) if change is not None]
    assert watched == ["10.40.1.4"]

    mesa, tundra = agents["mesa"], agents["tundra"]
    await agents.until(lambda: mesa.views.status()["converged"])
    assert (hidden(mesa, "fjord"), hidden(mesa, "tundra")) == (1, 1)
    assert (hidden(tundra, "fjord"), hidden(tundra, "tundra")) == (0, 0)
    shown = {row["address"] for row in mesa.views.state.endpoints(Selection())}
    assert shown == {"10.20.1.4", "10.40.1.4"}
    assert b'replicator_addresses_hidden{origin="fjord"} 1.0' in mesa.views.metrics()

    await agents.stop("mesa")
    agents.settings = {"networks": {"fjord": ["10.30.0.0/16"]}}
    await agents.start("mesa")
    await agents.until(
        lambda: (
            agents.written("mesa") == {"fjord": ["10.30.1.4"], "tundra": ["10.40.1.4", "10.50.1.4"]}
        )
    )


async def test_a_cluster_outside_accept_is_relayed_but_not_written(
    agents: AgentHarness,
) -> None:
    agents.export("fjord", "10.20.1.4")
    agents.export("tundra", "10.40.1.4")
    for cluster in CLUSTERS:
        agents.settings = {"accept": {"sh*": ["tundra"]}} if cluster == "mesa" else {}
        await agents.start(cluster)
    await agents.until(lambda: all(map(agents.is_synced, CLUSTERS)))
    await agents.until(lambda: agents.written("mesa") == {"tundra": ["10.40.1.4"]})
    await agents.until(lambda: agents.written("tundra") == {"fjord": ["10.20.1.4"]})
    assert (hidden(agents["mesa"], "fjord"), hidden(agents["mesa"], "tundra")) == (1, 0)
    assert {row["address"] for row in agents["mesa"].views.state.endpoints(Selection())} == {
        "10.40.1.4"
    }


async def test_an_overloaded_agent_rejects_new_peers_and_keeps_existing_ones(
    agents: AgentHarness,
) -> None:
    for cluster in ("fjord", "mesa"):
        await agents.start(cluster)
    fjord, mesa = agents["fjord"], agents["mesa"]
    await agents.until(lambda: mesa.agent.links.connected("fjord"))
    later = mesa.clock.monotonic() + 3600  # real load samples before this time are ignored
    mesa.agent.links.load.note(later - 1000, 0.0, 0)
    mesa.agent.links.load.note(later, 10_000.0, FULL_QUEUES)
    assert b"replicator_load_score 100.0" in mesa.views.metrics()
    problems = mesa.views.status()["problems"]
    assert [one["code"] for one in problems if one["cure"]] == ["shedding"]

    configured = mesa.agent.links.peers.pop("tundra")
    tundra = await agents.start("tundra")
    await agents.until(lambda: tundra.agent.links.connected("fjord"))
    await agents.until(lambda: tundra.agent.links.peers["mesa"].error)
    error = tundra.agent.links.peers["mesa"].error
    assert isinstance(error, PeerRefusedError)
    assert (error.status, error.code, error.retry_after) == (503, "shedding", 10.0)
    wait = tundra.agent.links.peers["mesa"].rest_until - tundra.clock.monotonic()
    assert 9.0 < wait <= 20.0
    assert fjord.agent.links.connected("mesa")
    assert mesa.agent.links.admit(fjord.tls.identity) is None, "a link that is renewed"
    assert mesa.agent.links.admit(mesa.tls.identity) is None, "its own standby"
    assert mesa.agent.links.admit(tundra.tls.identity) is not None
    mesa.agent.links.peers["tundra"] = configured
    assert mesa.agent.links.admit(tundra.tls.identity) is None, "a configured peer"


@pytest.mark.covers("EC70")
async def test_a_remote_address_in_a_local_slice_is_exported_and_counted_as_a_loop(
    agents: AgentHarness,
) -> None:
    agents.export("fjord", "10.20.1.4")
    await agents.start_all()
    await agents.until(lambda: agents.written("mesa") == {"fjord": ["10.20.1.4"]})
    mesa = agents["mesa"]
    assert b"replicator_encode_suspect_loop_total 0.0" in mesa.views.metrics()
    agents.export("mesa", "10.20.1.4", "10.20.1.5")
    await agents.until(lambda: agents.written("fjord") == {"mesa": ["10.20.1.4", "10.20.1.5"]})
    assert b"replicator_encode_suspect_loop_total 1.0" in mesa.views.metrics()
    agents.export("mesa", "10.20.1.4")
    await agents.until(lambda: agents.written("fjord") == {"mesa": ["10.20.1.4"]})
    assert b"replicator_encode_suspect_loop_total 1.0" in mesa.views.metrics()


async def test_the_skipped_gauge_counts_unexportable_addresses_by_reason(
    agents: AgentHarness,
) -> None:
    agents.export("fjord", "10.20.1.4", "127.0.0.1")
    await agents.start_all()
    await agents.until(lambda: agents.written("mesa") == {"fjord": ["10.20.1.4"]})
    metrics = agents["fjord"].views.metrics
    assert b'replicator_skipped{reason="loopback"} 1.0' in metrics()
    agents.export("fjord", "10.20.1.4", "10.20.1.5")
    await agents.until(lambda: agents.written("mesa") == {"fjord": ["10.20.1.4", "10.20.1.5"]})
    assert b'replicator_skipped{reason="loopback"} 0.0' in metrics()
