"""The index from services to the elements of an origin."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusters.addresses import ANYTHING, Allowed, Networks
from clusters.model import Endpoint, ExportedService, Port, ServiceKey
from crdt import Change, Entry, OriginSet, Version, pack
from crdt.entries import ADD, NIL, REMOVE
from replicator.gossip.origins.elements import (
    ClusterInfo,
    cluster_element,
    endpoint_element,
    endpoint_value,
    export_entry,
)
from replicator.gossip.origins.service_index import LARGE, Read, ServiceIndex

CART, PAY = ServiceKey("shop", "cart"), ServiceKey("shop", "pay")


def endpoint(number: int, key: ServiceKey = CART, *, ready: bool = True) -> tuple[bytes, bytes]:
    """Element and value of an endpoint."""
    row = Endpoint(f"10.20.1.{number}", None, ready=ready)
    return endpoint_element("fjord", key, row), endpoint_value(row)


def export(key: ServiceKey = CART) -> tuple[bytes, bytes]:
    """Element and value of an export."""
    return export_entry("fjord", key, ExportedService("t"))


class IndexedSet:
    """An element set and its index, updated together."""

    def __init__(self, allowed: Allowed = ANYTHING) -> None:
        self.elements = OriginSet()
        self.index = ServiceIndex(self.elements, allowed)
        self.stamp = 0

    def put(self, *pairs: tuple[bytes, bytes | None]) -> set[ServiceKey]:
        """Store the values, where None removes an element, and update the index."""
        entries: list[Entry] = []
        changes = []
        for element, value in pairs:
            self.stamp += 1
            op = REMOVE if value is None else ADD
            entries.append((element, self.stamp, op, value or NIL))
            found = self.elements.get(element)
            before = None if found is None else found[1]
            if before != value:
                changes.append(Change(element, before, value, self.stamp))
        self.elements.advance(entries, version=Version(1, self.stamp), floor=0)
        return self.index.apply(changes)


def addresses(index: ServiceIndex, key: ServiceKey = CART) -> list[str]:
    """Return the visible addresses of a service."""
    return [row.address for _, row in index.visible(key)]


def test_endpoints_are_visible_only_while_their_service_is_exported() -> None:
    owner = IndexedSet()
    assert owner.put(endpoint(2), endpoint(1)) == {CART}
    assert addresses(owner.index) == []
    assert owner.index.export(CART) is None
    assert owner.put(export()) == {CART}
    assert owner.index.visible(CART)[0] == (2, Endpoint("10.20.1.1", None))
    assert addresses(owner.index) == ["10.20.1.1", "10.20.1.2"]
    assert owner.index.export(CART) == ExportedService("t")
    owner.put((export()[0], None))
    assert addresses(owner.index) == []
    assert owner.index.services() == []
    assert owner.index.all_services() == {CART}


def test_changed_endpoint_is_visible_and_marks_its_service_as_changed() -> None:
    owner = IndexedSet()
    owner.put(export(), endpoint(1))
    assert owner.put(endpoint(1, ready=False)) == {CART}
    assert [row.ready for _, row in owner.index.visible(CART)] == [False]


def test_services_are_indexed_separately_and_listed_in_order() -> None:
    owner = IndexedSet()
    owner.put(export(PAY), endpoint(1, PAY), export(), endpoint(2))
    assert owner.index.services() == [CART, PAY]
    assert set(owner.index.elements(CART)) == {export()[0], endpoint(2)[0]}
    assert owner.put((endpoint(2)[0], None)) == {CART}
    assert list(owner.index.elements(CART)) == [export()[0]]
    assert addresses(owner.index, PAY) == ["10.20.1.1"]
    assert list(owner.index.elements(ServiceKey("no", "such"))) == []
    assert owner.index.export(ServiceKey("no", "such")) is None


@pytest.mark.covers("P40")
def test_forbidden_address_is_stored_but_hidden() -> None:
    owner = IndexedSet()
    row = Endpoint("127.0.0.1", None)
    element = endpoint_element("fjord", CART, row)
    owner.put(export(), (element, endpoint_value(row)))
    assert addresses(owner.index) == []
    assert element in set(owner.index.elements(CART))


@pytest.mark.covers("P40")
def test_addresses_outside_the_allowed_networks_are_hidden_and_counted() -> None:
    owner = IndexedSet(Allowed(Networks.of(["10.20.1.0/30"])))
    assert owner.put(export(), endpoint(3), endpoint(4), endpoint(5)) == {CART}
    assert addresses(owner.index) == ["10.20.1.3"]
    assert owner.index.hidden == 2
    assert len(set(owner.index.elements(CART))) == 4
    owner.put(endpoint(4, ready=False))
    assert owner.index.hidden == 2
    owner.put((endpoint(4)[0], None), (endpoint(3)[0], None))
    assert addresses(owner.index) == []
    assert owner.index.hidden == 1


def test_services_in_a_namespace_closed_to_the_cluster_are_hidden_and_counted() -> None:
    owner = IndexedSet(Allowed(closed=("sh*",)))
    owner.put(export(), endpoint(3), endpoint(4))
    assert (owner.index.services(), owner.index.export(CART)) == ([], None)
    assert addresses(owner.index) == []
    assert owner.index.hidden == 2
    assert len(set(owner.index.elements(CART))) == 3


def test_forbidden_and_invalid_addresses_are_counted_as_hidden() -> None:
    owner = IndexedSet()
    rows = [Endpoint(address, None) for address in ("127.0.0.1", "x", "10.20.1.1")]
    owner.put(*((endpoint_element("fjord", CART, row), endpoint_value(row)) for row in rows))
    assert owner.index.hidden == 2


def test_cluster_info_is_available_only_while_the_cluster_element_exists() -> None:
    owner = IndexedSet()
    assert owner.index.cluster() is None
    info = ClusterInfo("eu", "uid", "1")
    element, value = cluster_element("fjord", info)
    assert owner.put((element, value)) == set()
    assert owner.index.cluster() == info
    owner.put((element, None))
    assert owner.index.cluster() is None


@pytest.mark.covers("P47")
def test_elements_of_unknown_kinds_affect_no_service() -> None:
    owner = IndexedSet()
    newer = pack([99, "fjord", "shop", "cart"])
    assert owner.put((newer, pack(1)), export()) == {CART}
    assert owner.put((newer, pack(2))) == set()
    assert owner.put((newer, None)) == set()
    assert owner.index.all_services() == {CART}


numbers = st.integers(1, 4)
keys = st.sampled_from([CART, PAY])
steps = st.one_of(
    st.tuples(st.builds(endpoint, numbers, keys), st.booleans()),
    st.tuples(st.builds(export, keys), st.booleans()),
    st.tuples(st.just(cluster_element("fjord", ClusterInfo("r", "u", "s"))), st.booleans()),
)


@given(st.lists(steps, max_size=30))
def test_incrementally_updated_index_equals_a_rebuilt_one(
    history: list[tuple[tuple[bytes, bytes], bool]],
) -> None:
    owner = IndexedSet(Allowed(Networks.of(["10.20.1.0/31"])))
    for (element, value), kept in history:
        owner.put((element, value if kept else None))
    fresh = ServiceIndex(owner.elements, Allowed(Networks.of(["10.20.1.0/31"])))
    assert fresh.hidden == owner.index.hidden
    assert fresh.services() == owner.index.services()
    assert fresh.all_services() == owner.index.all_services()
    assert fresh.cluster() == owner.index.cluster()
    for key in (CART, PAY):
        assert fresh.visible(key) == owner.index.visible(key)
        assert sorted(fresh.elements(key)) == sorted(owner.index.elements(key))


@pytest.mark.extended
@given(st.lists(steps, max_size=30))
def test_cached_read_of_a_service_returns_its_visible_endpoints_and_reuses_objects(
    history: list[tuple[tuple[bytes, bytes], bool]],
) -> None:
    owner, last = IndexedSet(), Read()
    owner.put(export(), *(endpoint(number) for number in range(20, LARGE + 22)))
    for (element, value), kept in history:
        owner.put((element, value if kept else None))
        found = owner.index.recall(CART, last)
        assert [*found] == [row for _, row in owner.index.visible(CART)]
        assert list(map(id, owner.index.recall(CART, last))) == list(map(id, found))


HTTP = Port("http", 80)
rows = st.builds(
    Endpoint,
    st.sampled_from(["10.20.1.1", "10.20.1.2", "10.20.1.50", "127.0.0.1"]),
    st.sampled_from([None, (HTTP,), (HTTP, HTTP)]),  # the last two are read as one
    st.booleans(),
)


@pytest.mark.extended
@given(st.lists(st.lists(st.tuples(rows, st.booleans()), max_size=4), max_size=10), st.booleans())
def test_cached_read_of_a_service_equals_a_fresh_read_after_any_changes(
    history: list[list[tuple[Endpoint, bool]]],
    forks: bool,  # noqa: FBT001 - drawn
) -> None:
    owner, last = IndexedSet(), Read()
    owner.put(export(), *(endpoint(number) for number in range(20, LARGE + 30)))
    for commits in [[], *history]:
        for row, kept in commits:
            owner.index = owner.index.fork() if forks else owner.index
            owner.put((endpoint_element("fjord", CART, row), endpoint_value(row) if kept else None))
            if forks:
                owner.index.settle()
        assert owner.index.recall(CART, last) == owner.index.rebuilt().recall(CART, Read())


def test_cached_read_gets_the_changes_of_a_forked_index_as_a_delta_once_it_is_merged() -> None:
    owner, last = IndexedSet(), Read()
    owner.put(export(), *(endpoint(number) for number in range(1, LARGE + 2)))
    former, read = owner.index, owner.index.recall(CART, last)
    owner.index = former.fork()
    owner.put(endpoint(200))
    assert former.recall(CART, last) is read
    owner.index.settle()
    after = owner.index.recall(CART, last)
    assert after.changes_since(read) is after.changes_since(read), "the delta was not recorded"
    assert len(after) == len(read) + 1


def test_changes_pending_for_a_cached_read_never_outnumber_the_services_endpoints() -> None:
    owner, last = IndexedSet(), Read()
    owner.put(export(), *(endpoint(number) for number in range(1, LARGE + 2)))
    read = owner.index.recall(CART, last)
    for number in range(LARGE + 2, 250):
        owner.put(endpoint(number))
        owner.put((endpoint(number)[0], None))
    assert len(last.stale) <= len(read)
    assert owner.index.recall(CART, last) == read


def test_cached_read_of_a_large_service_replaces_only_changed_endpoints() -> None:
    owner, last = IndexedSet(), Read()
    owner.put(export(), *(endpoint(number) for number in range(1, LARGE + 2)))
    found = owner.index.recall(CART, last)
    owner.put(export(PAY), endpoint(1, PAY))
    assert owner.index.recall(CART, last) is found
    owner.put(endpoint(7, ready=False))
    after = owner.index.recall(CART, last)
    assert [one.address for one, now in zip(found, after, strict=True) if one is not now] == [
        "10.20.1.7"
    ]
    owner.index = owner.index.fork()
    owner.put(endpoint(8, ready=False))
    assert [*owner.index.recall(CART, last)] == [row for _, row in owner.index.visible(CART)]
    owner.put((export()[0], None))
    assert owner.index.recall(CART, last) == ()


@given(st.lists(steps, max_size=12), st.lists(steps, max_size=12))
def test_changes_in_a_fork_do_not_affect_the_original_index(
    before: list[tuple[tuple[bytes, bytes], bool]], after: list[tuple[tuple[bytes, bytes], bool]]
) -> None:
    owner, still = IndexedSet(), IndexedSet()
    for (element, value), kept in before:
        owner.put((element, value if kept else None))
        still.put((element, value if kept else None))
    former = owner.index
    owner.index = former.fork()
    for (element, value), kept in after:
        owner.put((element, value if kept else None))
    assert former.services() == still.index.services()
    assert former.all_services() == still.index.all_services()
    for key in (CART, PAY):
        assert sorted(former.elements(key)) == sorted(still.index.elements(key))
        assert sorted(owner.index.rebuilt().elements(key)) == sorted(owner.index.elements(key))
    assert owner.index.bare().all_services() == set()


HIDDEN = [
    "127.0.0.1",
    "0.0.0.0",
    "169.254.0.9",
    "198.18.0.1",
    "::1",
    "64:ff9b::7f00:1",
    "10.0.0.01",
    "x",
]
stated = st.tuples(st.sampled_from([*HIDDEN, "10.20.1.1", "fd00:db8::1"]), keys, st.booleans())


@given(st.permutations(range(8)), st.lists(stated, max_size=6), st.sets(keys))
def test_only_allowed_addresses_of_exported_services_are_visible(
    order: list[int], rows: list[tuple[str, ServiceKey, bool]], exported: set[ServiceKey]
) -> None:
    ends = [(Endpoint(address, None, ready=ready), key) for address, key, ready in rows]
    pairs = [(endpoint_element("fjord", key, end), endpoint_value(end)) for end, key in ends]
    pairs += [export(key) for key in exported]
    owner = IndexedSet()
    for at in order:
        if at < len(pairs):
            owner.put(pairs[at])
    for key in (CART, PAY):
        expected = {a for a, k, _ in rows if k == key and a not in HIDDEN and key in exported}
        assert set(addresses(owner.index, key)) == expected
        shown = [end for _, end in owner.index.visible(key)]
        ready = sum(end.ready for end in shown)
        assert owner.index.count(key) == (len(shown), ready)
