"""A healthy clusterset has no finding or alert, within the size of a full mesh and beyond it."""

import pytest

from replicator.gossip.replication import topology
from replicator.reports.diagnosis.findings import assess
from testbed.virtual.memory_transport import MemoryLink
from tests.support.clustersets import command, firing, on_clusters


def test_the_full_mesh_ends_at_100_clusters():
    others = [f"c{number}" for number in range(100)]
    assert len(topology.chosen("me", others[:99], {})) == 99
    assert len(topology.chosen("me", others, {})) <= 12


async def assert_healthy_and_all_asked(world, capsys):
    world.deploy("ledger", {"c0": 1})
    await world.begin(settle=8)
    # To save time, the other clusters do not fetch each other's state, which c0 calls late.
    assert {one.code for one in assess(world["c0"].views.status())} <= {"late"}
    assert not [*firing(world, "c0")]
    for name in ("doctor", "lag"):
        assert (await command(world, capsys, name, "-o", "json")).document["complete"]
    done = await command(world, capsys, "impact", "c0", "-o", "json")
    assert done.document["checked"] == sorted(world.names[1:])


@pytest.mark.slow
@on_clusters(36, relays=True)
async def test_doctor_finds_nothing_in_a_mesh_of_36_clusters(world, capsys):
    await world.begin(settle=12)
    done = await command(world, capsys, "doctor", "-o", "json")
    assert (done.status, done.document["items"], done.document["complete"]) == (0, [], True)
    assert not [*firing(world, "c0"), *firing(world, "c35")]


@pytest.mark.slow
@on_clusters(100)
async def test_an_agent_dials_and_asks_all_of_100_clusters(world, capsys):
    world.peers = dict.fromkeys(world.names, ()) | {"c0": world.names}
    await assert_healthy_and_all_asked(world, capsys)


@pytest.mark.slow
@on_clusters(61)
async def test_a_hub_asks_all_of_60_sites_that_dial_in(world, capsys):
    world.peers["c0"] = ()
    await assert_healthy_and_all_asked(world, capsys)


@on_clusters(2)
async def test_a_site_that_dialed_in_and_left_is_not_reported_as_connected(world):
    world.peers["c0"] = ()
    await world.begin(settle=3)
    series = b'replicator_peer_connected{peer="c1"}'
    assert series + b" 1" in world["c0"].views.metrics()
    await world.kill("c1")
    await world.clock.sleep(12)
    assert series not in world["c0"].views.metrics()


def add_latency(world, monkeypatch):
    """Give links a round trip to measure, and make dials long enough to show in a status."""
    dialer = type(world.network.dialer(None))
    dial, send = dialer.dial, MemoryLink.send

    async def slow_send(link, *frames):
        ends = link.identity.cluster, link.other.identity.cluster
        await world.clock.sleep(world.round_trip(*ends))
        await send(link, *frames)

    async def slow_dial(*arguments):
        await world.clock.sleep(1)
        return await dial(*arguments)

    monkeypatch.setattr(dialer, "dial", slow_dial)
    monkeypatch.setattr(MemoryLink, "send", slow_send)


@pytest.mark.slow
@on_clusters(8, relays=True)
async def test_an_overlay_reports_only_the_links_that_it_needs(world, capsys, monkeypatch):
    for name, value in {"MESH_CLUSTERS": 2, "NEAR": 1, "FAR": 0}.items():
        monkeypatch.setattr(topology, name, value)
    add_latency(world, monkeypatch)
    await world.begin(settle=8)
    for _ in range(70):
        await world.clock.sleep(0.7)
        for name in world.names:
            assert not assess(world[name].views.status()), (name, world.clock.now)
    assert not [alert for name in world.names for alert in firing(world, name)]
    dials = world.network.dials
    left = [name for name in world.names[:-1] if not world["c7"].agent.links.connected(name)]
    assert any(dials[name, "c7"] for name in left), "no peer has measured its distance and left"
    done = await command(world, capsys, "doctor", at="c7")
    assert (done.status, "not checked" in done.out) == (0, True)

    lost = min(world["c7"].agent.links.overlay.chosen)
    world.darken(lost)
    await world.clock.sleep(30)
    assert ("ReplicatorPeerUnreachable", {"peer": lost}) in [*firing(world, "c7")]
    assert lost in {one.about for one in assess(world["c7"].views.status())}
