"""The cost of exporting or planning one changed endpoint does not grow with service size.

Cost is the number of Python function calls. A pass over all endpoints in C is not counted.
"""

from collections.abc import Callable
from dataclasses import replace

import pytest

from clusters.model import (
    Endpoint,
    ExportedService,
    GlobalService,
    LocalService,
    Manifest,
    Port,
    SliceChange,
)
from clusters.reading.catalog import ServiceCatalog
from clusters.settings import ExportMode, NamespaceFilter
from crdt import Change, OriginSet, StampClock, Version
from crdt.entries import ADD, NIL, REMOVE, Entry
from replicator.failover.controllers.exporter import Statements
from replicator.gossip.origins.elements import endpoint_element, endpoint_value, export_entry
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.service_index import Read, ServiceIndex
from testbed.signers import FakeSigner
from tests.clusters.makers import CART, entry, slice_of
from tests.support.clock import FakeClock
from tests.support.routing import FakeRemoteView, StaticCluster, planner_of
from tests.support.work import own_calls

SMALL, LARGE, SLICE = 1_000, 10_000, 100
MAX_GROWTH = 2.0
"""Maximum ratio of calls in the large service to calls in the small one."""


def count_calls(work: Callable[[], object]) -> int:
    """Return the number of Python function calls that ``work`` makes."""
    with own_calls({"call"}) as counted:
        work()
    return counted.calls


def address(number: int) -> str:
    return f"10.{number // 62_500}.{number // 250 % 250}.{number % 250 + 1}"


class ExportingCluster:
    """A cluster with one service, and the origin that publishes it."""

    def __init__(self, count: int) -> None:
        filters = NamespaceFilter()
        self.catalog = ServiceCatalog(cluster="mesa", export=ExportMode.ALL, namespaces=filters)
        signer = FakeSigner("mesa", "1")
        self.own = OwnOrigin("mesa", signer, epoch=1, clock=StampClock(), elements=OriginSet())
        self.statements = Statements(self.own)
        for number in range(count // SLICE):
            self.catalog.upsert(self.slice(number))
        self.changed = self.state()

    @staticmethod
    def slice(number: int, unready: int = -1) -> Manifest:
        numbers = range(number * SLICE, (number + 1) * SLICE)
        return slice_of(f"s{number}", *(entry(address(n), ready=n != unready) for n in numbers))

    def state(self) -> int:
        return self.statements.state(self.catalog.local(CART), 1)

    def follow(self, manifest: Manifest) -> None:
        """Update one slice and export the service."""
        self.catalog.upsert(manifest)
        self.changed = self.state()


class ImportingCluster:
    """A cluster that attaches the remote endpoints to a global Service."""

    def __init__(self, count: int, own: tuple[Endpoint, ...] = ()) -> None:
        here = LocalService(CART, own, global_service=GlobalService("uid", (Port("http", 80),)))
        others = FakeRemoteView(view=lambda _: {"mesa": self.index.recall(CART, self.last)})
        cluster = StaticCluster(lambda _: here, lambda _: self.written)
        self.planner = planner_of(cluster, others, FakeClock(), mcs=True)
        self.elements = OriginSet()
        self.index = ServiceIndex(self.elements)
        self.last = Read()
        self.rows = [Endpoint(address(n), (Port("http", 8080),)) for n in range(count)]
        element, value = export_entry("mesa", CART, ExportedService())
        stated = [self.add_entry(row, at + 2) for at, row in enumerate(self.rows)]
        self.commit([(element, 1, ADD, value), *stated])
        self.written: list[Manifest] = []
        self.changes = self.plan()
        self.written = [change.manifest for change in self.changes]

    @staticmethod
    def add_entry(row: Endpoint, stamp: int) -> Entry:
        return endpoint_element("mesa", CART, row), stamp, ADD, endpoint_value(row)

    def commit(self, entries: list[Entry]) -> None:
        before = [self.elements.get(entry[0]) for entry in entries]
        self.elements.advance(entries, version=Version(1, entries[-1][1]), floor=0)
        self.index.apply(
            Change(element, None if old is None else old[1], value if op == ADD else None, stamp)
            for (element, stamp, op, value), old in zip(entries, before, strict=True)
        )

    def plan(self) -> list[SliceChange]:
        return list(self.planner.plan(CART))

    def follow(self) -> None:
        self.changes = self.plan()


def export_calls(count: int) -> int:
    owner = ExportingCluster(count)
    manifest = owner.slice(3, unready=3 * SLICE + 7)
    found = count_calls(lambda: owner.follow(manifest))
    assert owner.changed == 1
    return found


def update_calls(count: int) -> int:
    importer = ImportingCluster(count)
    importer.follow()
    assert importer.changes == []
    row = replace(importer.rows[307], ready=False)
    importer.commit([importer.add_entry(row, importer.elements.version.stamp + 1)])
    found = count_calls(importer.follow)
    assert len(importer.changes) == 1
    return found


@pytest.mark.slow
def test_export_cost_of_one_change_does_not_grow_with_service_size() -> None:
    assert export_calls(LARGE) < MAX_GROWTH * export_calls(SMALL)


@pytest.mark.slow
def test_planning_cost_of_one_change_does_not_grow_with_service_size() -> None:
    assert update_calls(LARGE) < MAX_GROWTH * update_calls(SMALL)


def replacement_calls(count: int, own: tuple[Endpoint, ...]) -> int:
    importer = ImportingCluster(count, own)
    importer.follow()
    old, stamp = importer.rows[307], importer.elements.version.stamp
    gone = endpoint_element("mesa", CART, old), stamp + 1, REMOVE, NIL
    importer.commit([gone, importer.add_entry(replace(old, address=address(count)), stamp + 2)])
    found = count_calls(importer.follow)
    assert len(importer.changes) == 1
    return found


@pytest.mark.extended
@pytest.mark.parametrize("own", [(), (Endpoint("10.9.0.1", None),)], ids=["on", "off"])
def test_planning_a_replaced_endpoint_does_not_visit_the_other_endpoints(
    own: tuple[Endpoint, ...],
) -> None:
    more_slices = (LARGE - SMALL) // SLICE
    assert replacement_calls(LARGE, own) - replacement_calls(SMALL, own) < 10 * more_slices
