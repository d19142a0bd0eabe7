"""Complete agents: the ``networks`` and ``accept`` filters, overload and skipped addresses."""

from __future__ import annotations

import pytest

from replicator.agent.build import Parts
from replicator.api.views import Selection
from replicator.transport.base import PeerRefusedError
from replicator.transport.overload.load import FULL_QUEUES
from tests.integration.world import CLUSTERS, World


def hidden(agent: Parts, cluster: str) -> int:
    """Return the number of a cluster's addresses that the agent filters out."""
    rows = agent.views.status()["clusters"]
    return next(row["addresses_hidden"] for row in rows if row["cluster"] == cluster)


@pytest.mark.covers("P40")
async def test_addresses_outside_networks_are_relayed_but_not_written_or_listed(
    world: World,
) -> None:
    world.write("fjord", "10.20.1.4", "10.30.1.4")
    for cluster in CLUSTERS:
        lists = {"fjord": ["10.20.0.0/16"], "*": ["10.40.0.0/16"]}
        world.settings = {"networks": lists} if cluster == "mesa" else {}
        await world.start(cluster)
    await world.until(lambda: all(map(world.current, CLUSTERS)))
    world.network.firewall("tundra", "fjord")
    world.network.firewall("fjord", "tundra")
    world.network.sever("fjord", "tundra")
    feed = world["mesa"].views.feed
    place = feed.place
    world.write("tundra", "10.50.1.4")
    world.write("tundra", "10.40.1.4", name="cart-bb2")
    await world.until(lambda: world.written("tundra") == {"fjord": ["10.20.1.4", "10.30.1.4"]})
    await world.until(
        lambda: world.written("mesa") == {"fjord": ["10.20.1.4"], "tundra": ["10.40.1.4"]}
    )
    watched = [change["item"]["address"] for _, change in feed.after(place) if change is not None]
    assert watched == ["10.40.1.4"]

    mesa, tundra = world["mesa"], world["tundra"]
    await world.until(lambda: mesa.views.status()["converged"])
    assert (hidden(mesa, "fjord"), hidden(mesa, "tundra")) == (1, 1)
    assert (hidden(tundra, "fjord"), hidden(tundra, "tundra")) == (0, 0)
    shown = {row["address"] for row in mesa.views.state.endpoints(Selection())}
    assert shown == {"10.20.1.4", "10.40.1.4"}
    assert b'replicator_addresses_hidden{origin="fjord"} 1.0' in mesa.views.metrics()

    await world.running.pop("mesa").end()
    world.settings = {"networks": {"fjord": ["10.30.0.0/16"]}}
    await world.start("mesa")
    await world.until(
        lambda: (
            world.written("mesa") == {"fjord": ["10.30.1.4"], "tundra": ["10.40.1.4", "10.50.1.4"]}
        )
    )


async def test_a_cluster_outside_accept_is_relayed_but_not_written(
    world: World,
) -> None:
    world.write("fjord", "10.20.1.4")
    world.write("tundra", "10.40.1.4")
    for cluster in CLUSTERS:
        world.settings = {"accept": {"sh*": ["tundra"]}} if cluster == "mesa" else {}
        await world.start(cluster)
    await world.until(lambda: all(map(world.current, CLUSTERS)))
    await world.until(lambda: world.written("mesa") == {"tundra": ["10.40.1.4"]})
    await world.until(lambda: world.written("tundra") == {"fjord": ["10.20.1.4"]})
    assert (hidden(world["mesa"], "fjord"), hidden(world["mesa"], "tundra")) == (1, 0)
    assert {row["address"] for row in world["mesa"].views.state.endpoints(Selection())} == {
        "10.40.1.4"
    }


async def test_an_overloaded_agent_rejects_new_peers_and_keeps_existing_ones(
    world: World,
) -> None:
    for cluster in ("fjord", "mesa"):
        await world.start(cluster)
    fjord, mesa = world["fjord"], world["mesa"]
    await world.until(lambda: mesa.agent.links.connected("fjord"))
    later = mesa.clock.monotonic() + 3600  # real load samples before this time are ignored
    mesa.agent.links.load.note(later - 1000, 0.0, 0)
    mesa.agent.links.load.note(later, 10_000.0, FULL_QUEUES)
    assert b"replicator_load_score 100.0" in mesa.views.metrics()
    problems = mesa.views.status()["problems"]
    assert [one["code"] for one in problems if one["cure"]] == ["shedding"]

    configured = mesa.agent.links.peers.pop("tundra")
    tundra = await world.start("tundra")
    await world.until(lambda: tundra.agent.links.connected("fjord"))
    await world.until(lambda: tundra.agent.links.peers["mesa"].error)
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


@pytest.mark.covers("C70")
async def test_a_remote_address_in_a_local_slice_is_exported_and_counted_as_a_loop(
    world: World,
) -> None:
    world.write("fjord", "10.20.1.4")
    await world.start_all()
    await world.until(lambda: world.written("mesa") == {"fjord": ["10.20.1.4"]})
    mesa = world["mesa"]
    assert b"replicator_encode_suspect_loop_total 0.0" in mesa.views.metrics()
    world.write("mesa", "10.20.1.4", "10.20.1.5")
    await world.until(lambda: world.written("fjord") == {"mesa": ["10.20.1.4", "10.20.1.5"]})
    assert b"replicator_encode_suspect_loop_total 1.0" in mesa.views.metrics()
    world.write("mesa", "10.20.1.4")
    await world.until(lambda: world.written("fjord") == {"mesa": ["10.20.1.4"]})
    assert b"replicator_encode_suspect_loop_total 1.0" in mesa.views.metrics()


async def test_the_skipped_gauge_counts_unexportable_addresses_by_reason(world: World) -> None:
    world.write("fjord", "10.20.1.4", "127.0.0.1")
    await world.start_all()
    await world.until(lambda: world.written("mesa") == {"fjord": ["10.20.1.4"]})
    metrics = world["fjord"].views.metrics
    assert b'replicator_skipped{reason="loopback"} 1.0' in metrics()
    world.write("fjord", "10.20.1.4", "10.20.1.5")
    await world.until(lambda: world.written("mesa") == {"fjord": ["10.20.1.4", "10.20.1.5"]})
    assert b'replicator_skipped{reason="loopback"} 0.0' in metrics()
