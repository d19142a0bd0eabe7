"""T4: each origin has one quota, which its owner and all replicas apply in the same way."""

from dataclasses import replace
from fractions import Fraction

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from clusters.model import Endpoint, ExportedService, LocalService, Port, ServiceKey
from crdt import OriginSet, StampClock
from replicator.errors import ProtocolError
from replicator.gossip.origins.elements import elements_of
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.quota import Quota
from replicator.gossip.origins.remote_origin import ChunkOutcome, RemoteOrigin
from replicator.gossip.origins.service_index import ServiceIndex
from replicator.gossip.protocol import messages as m
from replicator.gossip.replication.effects import Close
from testbed.signers import FakeSigner, FakeVerifier
from tests.support.replica_mesh import ReplicaMesh, live
from tests.support.scripted_peers import ScriptedOrigin, ScriptedPeer

SMALL = Quota(elements=40, state=4000, objects=12, namespaces=4)
WIDE = Quota(elements=10**9, state=10**12, objects=10**9, namespaces=10**9)

keys = st.builds(
    ServiceKey, st.sampled_from([f"n{n}" for n in range(7)]), st.sampled_from(["a", "b"])
)
endpoints = st.builds(
    lambda number, port, host: Endpoint(f"10.0.0.{number}", (Port("", port),), hostname=host),
    st.integers(0, 9),
    st.integers(1, 4),
    st.sampled_from([None, "h" * 150]),
)
services = st.builds(
    lambda key, found: LocalService(key, tuple(found), ExportedService() if found else None),
    keys,
    st.lists(endpoints, max_size=6, unique_by=lambda one: (one.address, one.ports)),
)


def author(quota: Quota) -> ScriptedOrigin:
    """Return a writer for mesa with the given quota."""
    made = ScriptedOrigin(ReplicaMesh(), "mesa")
    made.own.quota = quota
    return made


def state(writer: ScriptedOrigin, batch: list[LocalService]) -> None:
    """Publish the given services."""
    for service in batch:
        stated = elements_of(writer.cluster, service)
        writer.own.state(service.key, stated, writer.wall_ns)
    writer.own.seal(writer.wall_ns)
    writer.own.published()


def cut(chunk: m.Transfer, size: int) -> list[m.Transfer]:
    """Split a transfer into chunks of ``size`` entries."""
    found, start = [], chunk.start
    for at in range(0, len(chunk.entries), size):
        some, last = chunk.entries[at : at + size], at + size >= len(chunk.entries)
        to, head = (chunk.to, chunk.head) if last else (some[-1][1], None)
        found.append(replace(chunk, start=start, to=to, entries=some, head=head))
        start = to
    return found or [chunk]


@pytest.mark.covers("P57", "T4")
@settings(max_examples=150, deadline=None)
@given(st.lists(st.lists(services, max_size=6), min_size=1, max_size=6), st.integers(1, 50))
def test_state_within_the_owners_quota_is_accepted_by_replicas_at_any_chunk_size(
    batches: list[list[LocalService]], size: int
) -> None:
    writer, verifier = author(SMALL), FakeVerifier()
    follower, late = (RemoteOrigin("mesa", quota=SMALL) for _ in range(2))
    for batch in batches:
        state(writer, batch)
        known = follower.version.stamp
        for chunk in cut(writer.transfer(known, snapshot=not known), size):
            taken = follower.take(chunk, verifier, writer.record)
        assert taken.outcome in {ChunkOutcome.COMMITTED, ChunkOutcome.IGNORED, ChunkOutcome.RENEWED}
        assert follower.version == writer.head.version
    for chunk in cut(writer.transfer(), size):
        late.take(chunk, verifier, writer.record)
    assert live(follower.elements) == live(late.elements) == live(writer.own.elements)
    again = OriginSet.restored(follower.version, 0, follower.elements.entries())
    assert follower.index.use == late.index.use == ServiceIndex(again).use


@pytest.mark.covers("P57", "PM4")
@pytest.mark.parametrize(
    "crowd",
    [
        [Endpoint(f"10.9.0.{number}", (Port("", 80),)) for number in range(250)],
        [
            Endpoint(f"10.9.0.{number}", (Port("", 80),), hostname="h" * 250)
            for number in range(250)
        ],
        [Endpoint("10.9.0.1", (Port("", port),)) for port in range(1, 250)],
    ],
    ids=["many", "large", "with many sets of ports"],
)
def test_namespace_that_exceeds_the_quota_leaves_room_for_others(crowd: list[Endpoint]) -> None:
    writer, api = author(SMALL), ServiceKey("payments", "api")
    sandbox = LocalService(ServiceKey("sandbox", "toy"), tuple(crowd), ExportedService())
    state(writer, [sandbox])
    assert writer.own.left_out == {sandbox.key}
    for turn in range(3):
        pod = Endpoint(f"10.1.0.{turn}", (Port("http", 8080),))
        state(writer, [sandbox, LocalService(api, (pod,), ExportedService())])
        assert [endpoint for _, endpoint in writer.own.index.visible(api)] == [pod]
    assert writer.own.left_out == {sandbox.key}


@pytest.mark.covers("P57", "T4")
def test_namespace_full_of_tombstones_leaves_room_for_others() -> None:
    """Otherwise a service whose pods are replaced would have no endpoints in other clusters."""
    writer, api = author(Quota(elements=400)), ServiceKey("payments", "api")
    for turn in range(20):
        crowd = tuple(Endpoint(f"10.9.{turn}.{number}", (Port("", 80),)) for number in range(100))
        pod = Endpoint(f"10.1.0.{turn}", (Port("http", 8080),))
        toy = LocalService(ServiceKey("sandbox", "toy"), crowd, ExportedService())
        state(writer, [toy, LocalService(api, (pod,), ExportedService())])
        assert [endpoint for _, endpoint in writer.own.index.visible(api)] == [pod]
    assert writer.own.left_out == {toy.key}
    writer.own.move_floor(writer.own.elements.version.stamp, writer.wall_ns)
    state(writer, [])
    state(writer, [toy])
    assert writer.own.left_out == set()


@pytest.mark.slow
@pytest.mark.covers("P57")
@settings(max_examples=150, deadline=None)
@given(st.lists(st.tuples(st.lists(services, max_size=8), st.floats(0, 1)), min_size=1, max_size=8))
def test_quota_use_per_namespace_is_the_same_after_a_restart(
    batches: list[tuple[list[LocalService], float]],
) -> None:
    writer = author(SMALL)
    for batch, collected in batches:
        state(writer, batch)
        held = writer.own.elements
        floor = held.floor + int(Fraction(collected) * (held.version.stamp - held.floor))
        writer.own.move_floor(floor, writer.wall_ns)
        state(writer, [])
        again = OwnOrigin(
            *("mesa", FakeSigner("mesa")),
            epoch=held.version.epoch,
            clock=StampClock(),
            elements=OriginSet.restored(held.version, held.floor, held.entries()),
        )
        assert again._uses == writer.own._uses


def offer(follower: RemoteOrigin, writer: ScriptedOrigin, size: int, times: int) -> str | None:
    """Send the changes, repeating all but the last chunk ``times`` times; return any error code."""
    known = follower.version.stamp
    whole = follower.needs_snapshot or not known
    *more, last = cut(writer.transfer(0 if whole else known, snapshot=whole), size)
    try:
        for chunk in [*more * times, last]:
            follower.take(chunk, FakeVerifier(), writer.record)
    except ProtocolError as error:
        return error.code
    return None


@pytest.mark.covers("P53", "P60", "T4")
@settings(max_examples=150, deadline=None)
@given(
    st.lists(st.lists(services, max_size=8), min_size=1, max_size=8),
    st.integers(1, 50),
    st.integers(1, 2),
)
def test_replica_never_commits_state_that_exceeds_the_quota(
    batches: list[list[LocalService]], size: int, times: int
) -> None:
    writer, follower = author(WIDE), RemoteOrigin("mesa", quota=SMALL)
    for batch in batches:
        state(writer, batch)
        before, fits = live(follower.elements), SMALL.exceeded(writer.own.index.use) is None
        code = offer(follower, writer, size, times)
        assert code in {None, "over_quota", "too_large"}
        assert SMALL.exceeded(follower.index.use) is None
        if code is not None:
            assert live(follower.elements) == before
        if times == 1:
            assert fits == (code is None)


@pytest.mark.covers("P60")
def test_peer_over_quota_keeps_its_link_and_its_last_valid_state() -> None:
    mesh = ReplicaMesh("fjord")
    mesh["fjord"].publish()
    mesa, writer = ScriptedPeer(mesh["fjord"], "mesa"), ScriptedOrigin(mesh, "mesa")
    mesa.hello()
    writer.publish("10.40.1.4")
    mesa.serve(writer)
    writer.publish("10.40.1.5")
    much = writer.signed(replace(writer.head, count=10**6))
    effects = mesa.send(m.Heads((writer.advert,)), replace(writer.transfer(), head=much))
    assert not any(isinstance(effect, Close) for effect in effects)
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.4"]
    receiving = mesh["fjord"].replica.receiving
    assert [problem.code for problem in receiving.problems()] == ["over_quota"]
    mesh.run(5.0)
    mesa.serve(writer)
    assert mesh["fjord"].visible_addresses("mesa") == ["10.40.1.5"]
    assert receiving.problems() == []


def test_service_over_quota_is_reported_and_published_once_it_fits() -> None:
    writer, key = author(Quota(objects=4)), ServiceKey("shop", "late")
    for name in ("a", "late"):
        writer.publish("10.0.0.1", key=ServiceKey("shop", name))
    assert writer.own.left_out == {key}
    writer.own.state(ServiceKey("shop", "a"), {}, writer.wall_ns)
    writer.publish("10.0.0.1", key=key)
    assert writer.own.left_out == set()
    assert len(writer.own.index.all_services()) == 1


@pytest.mark.parametrize("limit", ["elements", "state", "objects", "namespaces"])
def test_cluster_near_its_quota_is_reported_with_the_setting(limit: str) -> None:
    use = author(WIDE).own.index.use
    assert SMALL.problem("mesa", use) == []
    near = use._replace(**{limit: getattr(SMALL, limit)})
    (problem,) = SMALL.problem("mesa", near)
    assert problem.code == "near_quota"
    assert f"limits.quota.{limit}" in problem.message
