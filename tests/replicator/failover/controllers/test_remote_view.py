"""``RemoteView``: membership, staleness, and whose objects may be deleted."""

from replicator.failover.controllers.remote_view import RemoteView
from tests.support.replica_mesh import ReplicaMesh

MESA = "mesa"


def restarted() -> tuple[ReplicaMesh, RemoteView]:
    """Return a restarted, disconnected fjord that has mesa's state in its journal."""
    mesh = ReplicaMesh("fjord", "mesa")
    for node in mesh.nodes.values():
        node.publish("10.0.0.1")
    mesh.connect("fjord", "mesa")
    mesh.run(2.0)
    mesh["fjord"].save()
    mesh.crash("fjord")
    mesh["fjord"].publish("10.0.0.1")
    return mesh, RemoteView(mesh["fjord"].replica, ["mesa"], lambda: mesh.now)


def test_a_clusters_slices_are_not_deletable_after_a_restart_until_it_reconnects() -> None:
    mesh, others = restarted()
    assert mesh["fjord"].remote("mesa").known
    assert not others.deletable("mesa")
    mesh.run(3.0)
    assert others.staleness(MESA) == 3.0, "staleness counts from startup"
    mesh.connect("fjord", "mesa")
    mesh.run(2.0)
    assert others.deletable("mesa")
    silent = others.staleness(MESA)
    assert silent is not None
    assert silent < 2.0


def test_an_unknown_cluster_has_no_staleness_and_its_slices_are_not_deletable() -> None:
    _, others = restarted()
    assert not others.deletable("tundra")
    assert others.staleness("tundra") is None


def test_an_unknown_cluster_counts_as_a_member_until_the_agent_has_caught_up_with_peers() -> None:
    mesh = ReplicaMesh("fjord", "mesa", "dune")
    mesh.connect("fjord", "mesa")
    mesh["mesa"].publish("10.2.0.1")
    mesh.run(3.0)
    replica = mesh["fjord"].replica
    others = RemoteView(replica, {"dune"}, lambda: mesh.now)

    assert replica.announcements.relaying
    assert others.member("mesa"), "heard"
    assert others.member("dune"), "configured, never heard"
    assert not others.member("moon")
    assert others.deletable("mesa")
    assert not others.deletable("dune")

    replica.announcements.relaying = False
    assert others.member("moon")
    replica.caught_up = frozenset()
    assert not others.deletable("mesa"), "a relay may have supplied outdated state"
    replica.caught_up = frozenset({"mesa"})
    assert others.deletable("mesa")
