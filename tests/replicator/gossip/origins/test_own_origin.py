"""The local cluster's origin: batches, stamps and signed heads."""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusters.model import Endpoint, ExportedService, LocalService, ServiceKey
from crdt import Base, Change, Head, OriginSet, StampClock, Version, pack
from crdt.entries import ADD, NIL, REMOVE
from replicator.gossip.origins.elements import elements_of
from replicator.gossip.origins.own_origin import OwnBatch, OwnOrigin
from replicator.gossip.origins.schema import MAX_ENTRY_BYTES, check_entry
from replicator.gossip.protocol.messages import Record
from testbed.signers import FakeSigner, FakeVerifier
from tests.support.replica_mesh import live

FJORD = "fjord"
CART = ServiceKey("shop", "cart")
WALL = 1_764_655_200_000_000_000
A, B, C = (pack([99, "fjord", name]) for name in "abc")


def own(epoch: int = 1, clock: StampClock | None = None) -> OwnOrigin:
    """Return an empty origin."""
    return OwnOrigin(
        FJORD,
        FakeSigner("fjord"),
        epoch=epoch,
        clock=clock or StampClock(),
        elements=OriginSet(),
    )


def publish(origin: OwnOrigin, wall: int = WALL) -> OwnBatch:
    """Seal and publish."""
    batch = origin.seal(wall)
    origin.published()
    return batch


def verified(origin: OwnOrigin) -> Head:
    """Verify the origin's head against its record, and return the head."""
    assert origin.head is not None
    assert origin.record is not None
    FakeVerifier().verify(origin.head, origin.record)
    return origin.head


def test_a_batch_of_changes_produces_one_signed_head() -> None:
    origin = own()
    assert origin.dirty
    assert origin.state(CART, {B: b"\x01", A: b"\x02"}, WALL) == 2
    batch = origin.seal(WALL + 9)
    assert origin.sealing
    assert batch.entries == ((A, WALL, ADD, b"\x02"), (B, WALL + 1, ADD, b"\x01"))
    assert (batch.epoch, batch.last_stamp, batch.floor) == (1, WALL + 1, 0)
    assert batch.ceiling > batch.last_stamp
    head = verified(origin)
    assert batch.head == head
    assert (head.version, head.base, head.count) == (Version(1, WALL + 1), None, 2)
    assert (head.root, head.observed_at) == (origin.elements.root(), WALL)
    assert batch.changes == (Change(A, None, b"\x02", WALL), Change(B, None, b"\x01", WALL + 1))
    assert not origin.dirty
    origin.published()
    assert not origin.sealing


@pytest.mark.parametrize("held", [[1], [1, "what a newer version appended"]])
def test_unchanged_value_gets_no_new_stamp(held: list[object]) -> None:
    origin = own()
    origin.state(CART, {A: pack(held)}, WALL)
    publish(origin)
    assert origin.state(CART, {A: pack([1])}, WALL + 5) == 0
    assert not origin.dirty


def test_element_missing_from_the_new_state_gets_a_tombstone() -> None:
    origin = own()
    origin.state(CART, {A: b"\x01", B: b"\x01"}, WALL)
    publish(origin)
    assert origin.stated_services == {CART}
    assert origin.state(CART, {B: b"\x02"}, WALL + 5) == 2
    batch = publish(origin)
    assert batch.entries == ((A, WALL + 5, REMOVE, NIL), (B, WALL + 6, ADD, b"\x02"))
    assert [change[1:3] for change in batch.changes] == [(b"\x01", None), (b"\x01", b"\x02")]
    assert origin.state(CART, {}, WALL + 9) == 1
    assert origin.stated_services == set()


def test_add_then_remove_within_one_batch_publishes_only_the_removal() -> None:
    origin = own()
    origin.state(CART, {A: b"\x01"}, WALL)
    origin.state(CART, {}, WALL + 1)
    batch = publish(origin)
    assert batch.entries == ((A, WALL + 1, REMOVE, NIL),)
    assert live(origin.elements) == {}


def test_withdrawing_a_service_leaves_other_elements_alone() -> None:
    origin = own()
    origin.state(CART, {A: b"\x01"}, WALL)
    origin.state(ServiceKey("shop", "pay"), {B: b"\x01"}, WALL)
    origin.state(None, {C: b"\x01"}, WALL)
    assert origin.state(CART, {}, WALL) == 1
    publish(origin)
    assert live(origin.elements) == {B: b"\x01", C: b"\x01"}
    assert origin.stated_services == {ServiceKey("shop", "pay")}


def test_oversized_entry_is_left_out_without_blocking_the_others() -> None:
    origin = own()
    origin.state(CART, {A: b"\x01", B: b"\x01"}, WALL)
    publish(origin)
    # The previous value is outdated, so it is removed as well.
    head = len(A) + len(b"\xda\x00\x00")
    huge, large = (pack("x" * (MAX_ENTRY_BYTES - head + more)) for more in (1, 0))
    assert origin.state(CART, {A: huge, B: b"\x02"}, WALL + 5) == 2
    assert origin.unfit == {CART}
    publish(origin)
    assert live(origin.elements) == {B: b"\x02"}
    assert origin.state(CART, {A: huge, B: b"\x02"}, WALL + 6) == 0
    assert origin.state(CART, {A: large, B: b"\x02"}, WALL + 7) == 1
    assert origin.unfit == set()


def test_export_with_too_many_properties_is_left_out() -> None:
    """Peers would reject the entry, and with it the head and the link."""
    origin = own()
    for count, fits in ((2048, True), (2049, False)):
        labels = tuple((f"{number:04}", "") for number in range(count))
        stated = elements_of(FJORD, LocalService(CART, (), ExportedService(None, labels)))
        origin.state(CART, stated, WALL + count)
        for element, _, op, value in publish(origin).entries:
            check_entry(FJORD, element, op, value)
        assert (origin.unfit == set()) == fits


@pytest.mark.covers("P7")
@given(st.lists(st.integers(0, 2**63 - 1000), min_size=1, max_size=12))
def test_stamps_increase_for_any_wall_clock_readings(walls: list[int]) -> None:
    origin = own()
    stamps = [0]
    issued = [0]
    for number, wall in enumerate(walls):
        origin.state(CART, {A: pack(number), B: pack(number)}, wall)
        batch = publish(origin, wall)
        stamps += [entry[1] for entry in batch.entries]
        issued.append(batch.head.issued_at)
        assert batch.head.stamp == stamps[-1] == batch.last_stamp
    assert all(a < b for a, b in pairwise(stamps))
    assert all(a < b for a, b in pairwise(issued))


def test_the_first_head_of_an_empty_cluster_has_a_stamp() -> None:
    origin = own()
    batch = publish(origin)
    assert batch.head.version == Version(1, WALL)
    assert (batch.head.count, batch.entries, batch.head.observed_at) == (0, (), WALL)


def test_reissued_head_differs_only_in_its_issue_time() -> None:
    origin = own()
    with pytest.raises(ValueError, match="no published head"):
        origin.reissue(WALL)
    origin.state(CART, {A: b"\x01"}, WALL)
    first = origin.seal(WALL).head
    with pytest.raises(ValueError, match="no published head"):
        origin.reissue(WALL)
    origin.published()
    second = origin.reissue(WALL - 5)
    assert second.same_state(first)
    assert (second.issued_at, second.observed_at) == (WALL + 1, WALL)
    assert verified(origin) == second


def test_rotated_key_is_used_for_the_next_head_and_its_certificate_record() -> None:
    origin = own()
    publish(origin)
    assert origin.record == Record(FJORD, FakeSigner("fjord").key_id, FakeSigner("fjord").chain)
    origin.state(CART, {A: b"\x01"}, WALL)
    origin.seal(WALL)
    origin.signer = FakeSigner("fjord", "2")
    # The sealed head and its record still use the old key.
    old = verified(origin)
    origin.published()
    assert verified(origin) == old
    origin.reissue(WALL)
    assert verified(origin).key_id == FakeSigner("fjord", "2").key_id


def test_moving_the_floor_publishes_a_new_head_and_drops_tombstones() -> None:
    origin = own()
    origin.state(CART, {A: b"\x01", B: b"\x01"}, WALL)
    publish(origin)
    origin.state(CART, {B: b"\x01"}, WALL + 5)
    publish(origin)
    origin.move_floor(0, WALL + 6)
    assert not origin.dirty
    origin.move_floor(WALL + 5, WALL + 6)
    assert origin.dirty
    batch = publish(origin)
    assert (batch.entries, batch.floor, batch.head.stamp) == ((), WALL + 5, WALL + 6)
    assert (batch.head.count, origin.elements.tombstone_count) == (1, 0)
    assert batch.head.floor == WALL + 5
    origin.state(CART, {}, WALL + 9)
    later = publish(origin)
    assert (later.floor, later.head.stamp) == (WALL + 5, WALL + 9)


BATCHES = st.lists(
    st.dictionaries(st.sampled_from([A, B, C]), st.sampled_from([b"\x01", b"\x02"])),
    min_size=2,
    max_size=6,
)


@pytest.mark.extended
@given(batches=BATCHES, skipped=st.integers(0, 4), budget=st.integers(0, 120))
def test_previous_state_is_served_while_a_signed_batch_awaits_publication(
    batches: list[dict[bytes, bytes]], skipped: int, budget: int
) -> None:
    origin = own()
    for number, stated in enumerate(batches[:-1]):
        origin.state(CART, stated, WALL + 10 * number)
        publish(origin, WALL + 10 * number)
    head, before = origin.head, sorted(origin.elements.entries(), key=lambda entry: entry[1])
    origin.state(CART, batches[-1], WALL + 100)
    origin.seal(WALL + 100)
    served = origin.served()
    assert served is not None
    assert served.head == head
    assert head is not None
    after = ([0] + [entry[1] for entry in before])[: skipped + 1][-1]
    position, got, complete = after, [], False
    while not complete:
        chunk = served.since(position, budget)
        assert chunk.to > position or chunk.complete
        got += chunk.entries
        position, complete = chunk.to, chunk.complete
    assert got == [entry for entry in before if entry[1] > after]
    assert position == head.stamp
    origin.published()
    now = origin.served()
    assert now is not None
    assert now.head == origin.head
    assert now.since(0, 1 << 20).entries == sorted(
        origin.elements.entries(), key=lambda entry: entry[1]
    )


def test_origin_is_not_served_before_its_first_head_or_during_tombstone_collection() -> None:
    origin = own()
    assert origin.served() is None
    origin.state(CART, {A: b"\x01"}, WALL)
    origin.seal(WALL)
    assert origin.served() is None
    origin.published()
    origin.state(CART, {}, WALL + 5)
    publish(origin)
    origin.move_floor(WALL + 5, WALL + 6)
    origin.seal(WALL + 6)
    assert origin.served() is None
    origin.published()
    assert origin.served() is not None


def test_higher_epoch_takes_effect_only_with_the_next_batch() -> None:
    origin = own()
    origin.state(CART, {A: b"\x01"}, WALL)
    publish(origin)
    origin.open_epoch(7)
    assert (origin.epoch, origin.dirty) == (8, True)
    # Re-issuing meanwhile must not announce an epoch that is not on disk.
    assert origin.reissue(WALL + 5).version == Version(1, WALL)
    batch = publish(origin)
    assert (batch.epoch, batch.head.version) == (8, Version(8, WALL))
    assert batch.head.base is None
    origin.open_epoch(3)
    assert origin.epoch == 9


def test_restored_origin_continues_above_the_stored_stamp_ceiling() -> None:
    origin = own()
    origin.state(CART, {A: b"\x01", B: b"\x01"}, WALL)
    batch = publish(origin)
    again = OwnOrigin(
        FJORD,
        FakeSigner("fjord", "2"),
        epoch=batch.epoch,
        clock=StampClock(last=batch.last_stamp, ceiling=batch.ceiling),
        elements=OriginSet.restored(batch.head.version, batch.head.floor, batch.entries),
    )
    assert again.record is None
    again.restore_head(batch.head)
    assert not again.dirty
    # The certificate may have changed, so the head has no record until it is signed again.
    assert again.record is None
    assert again.state(None, {A: b"\x01", B: b"\x01"}, WALL) == 0
    again.reissue(WALL - 10**9)
    head = verified(again)
    assert head.same_state(batch.head)
    assert head.issued_at > batch.head.issued_at
    again.state(None, {A: b"\x02", B: b"\x01"}, WALL - 10**9)
    assert publish(again).entries[0][1] > batch.ceiling


def test_heads_keep_their_reference_to_the_previous_epoch_until_a_new_epoch_opens() -> None:
    origin = own(epoch=2)
    origin.state(CART, {A: b"\x01"}, WALL)
    publish(origin)
    assert origin.head is not None
    fields = {name: getattr(origin.head, name) for name in Head.__slots__}
    origin.restore_head(Head(**{**fields, "base": Base(1, 5, b"r")}))
    assert origin.reissue(WALL).base == Base(1, 5, b"r")
    origin.state(CART, {}, WALL + 1)
    assert publish(origin).head.base == Base(1, 5, b"r")
    origin.open_epoch(2)
    assert publish(origin).head.base is None


def test_restored_origin_indexes_its_stored_services() -> None:
    service = LocalService(CART, (Endpoint("10.20.1.4", None),), ExportedService())
    stated = elements_of(FJORD, service)
    elements = OriginSet()
    entries = [(e, n, ADD, v) for n, (e, v) in enumerate(sorted(stated.items()), 1)]
    elements.advance(entries, version=Version(1, 9), floor=0)
    origin = OwnOrigin(
        FJORD, FakeSigner("fjord"), epoch=1, clock=StampClock(last=9), elements=elements
    )
    assert origin.stated_services == {CART}
    assert [row.address for _, row in origin.index.visible(CART)] == ["10.20.1.4"]
    assert origin.state(CART, {}, 5) == 2
    assert origin.clean_stop() == 11
    publish(origin)
    assert origin.index.visible(CART) == []


@given(st.lists(st.sets(st.integers(1, 4)), min_size=1, max_size=5))
def test_the_first_batch_is_hidden_until_signed_and_then_matches_a_full_rebuild(states):
    origin = own()
    for hosts in states:
        endpoints = tuple(Endpoint(f"10.1.0.{host}", None) for host in sorted(hosts))
        service = LocalService(CART, endpoints, ExportedService())
        origin.state(CART, elements_of(FJORD, service), WALL)
    assert (len(origin.elements), origin.index.has(CART)) == (0, False)
    batch = publish(origin)
    rebuilt = OriginSet.restored(batch.head.version, 0, batch.entries)
    assert (batch.head.root, batch.head.count) == (rebuilt.root(), len(rebuilt))
    assert origin.elements.since(0, 1 << 20) == rebuilt.since(0, 1 << 20)
    assert tuple(one for _, one in origin.index.visible(CART)) == endpoints
    assert origin.index.use == origin.index.rebuilt().use
