"""One changed endpoint costs by what changed, not by how large its service is: counted in calls.

Only calls of functions in Python count.  A pass in C over all endpoints of a service is allowed: it
takes a tenth of a millisecond for ten thousand of them.
"""

from __future__ import annotations

from collections.abc import Callable
from cProfile import Profile
from dataclasses import replace
from types import CodeType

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
from replicator.controllers.exporter import Statements
from replicator.origins.elements import endpoint_element, endpoint_value, export_entry
from replicator.origins.own_origin import OwnOrigin
from replicator.origins.service_index import Read, ServiceIndex
from testbed.signers import FakeSigner
from tests.clusters.makers import CART, entry, slice_of
from tests.support.clock import FakeClock
from tests.support.routing import Remotes, StaticCluster, planning_of

SMALL, LARGE, SLICE = 1_000, 10_000, 100
MORE = 2.0
"""What a change may take in the large service, as a multiple of what it takes in the small one."""


def calls(work: Callable[[], object]) -> int:
    """How many functions written in Python ``work`` calls."""
    profile = Profile()
    profile.runcall(work)
    return sum(one.callcount for one in profile.getstats() if isinstance(one.code, CodeType))


def address(number: int) -> str:
    return f"10.{number // 62_500}.{number // 250 % 250}.{number % 250 + 1}"


class Owner:
    """A cluster with one service, and the origin that states it."""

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
        """A slice of the cluster is another one now."""
        self.catalog.upsert(manifest)
        self.changed = self.state()


class Writer:
    """Another cluster, where the endpoints are joined to a global Service."""

    def __init__(self, count: int, own: tuple[Endpoint, ...] = ()) -> None:
        here = LocalService(CART, own, joined=GlobalService("uid", (Port("http", 80),)))
        others = Remotes(view=lambda _: {"mesa": self.index.recall(CART, self.last)})
        cluster = StaticCluster(lambda _: here, lambda _: self.written)
        self.planning = planning_of(cluster, others, FakeClock(), mcs=True)
        self.elements = OriginSet()
        self.index = ServiceIndex(self.elements)
        self.last = Read()
        self.rows = [Endpoint(address(n), (Port("http", 8080),)) for n in range(count)]
        element, value = export_entry("mesa", CART, ExportedService())
        stated = [self.said(row, at + 2) for at, row in enumerate(self.rows)]
        self.commit([(element, 1, ADD, value), *stated])
        self.written: list[Manifest] = []
        self.changes = self.plan()
        self.written = [change.manifest for change in self.changes]

    @staticmethod
    def said(row: Endpoint, stamp: int) -> Entry:
        return endpoint_element("mesa", CART, row), stamp, ADD, endpoint_value(row)

    def commit(self, entries: list[Entry]) -> None:
        before = [self.elements.get(entry[0]) for entry in entries]
        self.elements.advance(entries, version=Version(1, entries[-1][1]), floor=0)
        self.index.apply(
            Change(element, None if old is None else old[1], value if op == ADD else None, stamp)
            for (element, stamp, op, value), old in zip(entries, before, strict=True)
        )

    def plan(self) -> list[SliceChange]:
        return list(self.planning.plan(CART))

    def follow(self) -> None:
        self.changes = self.plan()


def reading(count: int) -> int:
    owner = Owner(count)
    manifest = owner.slice(3, unready=3 * SLICE + 7)
    found = calls(lambda: owner.follow(manifest))
    assert owner.changed == 1
    return found


def writing(count: int) -> int:
    writer = Writer(count)
    writer.follow()
    assert writer.changes == []
    row = replace(writer.rows[307], ready=False)
    writer.commit([writer.said(row, writer.elements.version.stamp + 1)])
    found = calls(writer.follow)
    assert len(writer.changes) == 1
    return found


def test_one_changed_endpoint_is_read_at_the_same_cost_in_a_larger_service() -> None:
    assert reading(LARGE) < MORE * reading(SMALL)


def test_one_changed_endpoint_is_written_at_the_same_cost_in_a_larger_service() -> None:
    assert writing(LARGE) < MORE * writing(SMALL)


def replacing(count: int, own: tuple[Endpoint, ...]) -> int:
    writer = Writer(count, own)
    writer.follow()
    old, stamp = writer.rows[307], writer.elements.version.stamp
    gone = endpoint_element("mesa", CART, old), stamp + 1, REMOVE, NIL
    writer.commit([gone, writer.said(replace(old, address=address(count)), stamp + 2)])
    found = calls(writer.follow)
    assert len(writer.changes) == 1
    return found


@pytest.mark.parametrize("own", [(), (Endpoint("10.9.0.1", None),)], ids=["on", "off"])
def test_a_replaced_endpoint_is_written_without_a_look_at_the_other_endpoints(
    own: tuple[Endpoint, ...],
) -> None:
    more_slices = (LARGE - SMALL) // SLICE
    assert replacing(LARGE, own) - replacing(SMALL, own) < 10 * more_slices
