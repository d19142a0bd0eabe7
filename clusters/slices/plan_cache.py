"""Caches the last plan of a service, so that the next plan examines only changed slices."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, MutableMapping, Sequence
from dataclasses import dataclass, field

from clusters.immutable import immutable
from clusters.model import Endpoint, Endpoints, Manifest, ServiceKey
from clusters.names import GroupKey
from clusters.slices.batching import SliceBatches
from clusters.slices.manifest import Desired, Unit
from clusters.slices.observed import Observed, as_written, observe


@immutable
class Settled:
    """An in-sync slice. The record is valid until its manifest or an endpoint is replaced."""

    observed: Observed
    group: GroupKey
    shard: int
    endpoints: tuple[Endpoint, ...]
    units: tuple[Unit, ...]
    """The slice entries built from :attr:`endpoints`."""
    ids: frozenset[int]
    """The ``id()`` of each endpoint. Holding :attr:`endpoints` prevents reuse of these IDs."""
    names: frozenset[str | None]
    """The slice's addresses and hostnames. Another endpoint that shares one may belong here."""


@immutable
class Found:
    """The slices and endpoints of a service, split by whether they need planning."""

    settled: Sequence[Settled]
    """Slices that are already in sync."""
    others: Sequence[Observed]
    rest: Mapping[str, Sequence[Endpoint]]
    """Endpoints that no settled slice holds, by source cluster."""


@dataclass(slots=True)
class PlanCache:
    """The planning cache for the slices of one service.

    Apart from deferring slices through :attr:`batches`, the cache never changes a plan's result.
    """

    _read: dict[int, Observed] = field(default_factory=dict)
    """Parsed slices by ``id(manifest)``. Each value keeps its manifest alive."""
    _settled: dict[int, Settled] = field(default_factory=dict)
    """In-sync slices by ``id(manifest)``."""
    _endpoints: dict[str, Endpoints] = field(default_factory=dict)
    _rest: dict[str, dict[int, Endpoint]] = field(default_factory=dict)
    """Desired endpoints that are in no settled slice, by source cluster."""
    _expected: dict[str, tuple[Manifest, Desired, Mapping[str, Endpoint]]] = field(
        default_factory=dict
    )
    """The writes of the last plan, by slice name."""
    _options: object = None
    units: dict[int, Unit] = field(default_factory=dict)
    """Reusable single-address entries of invalidated slices, by ``id(endpoint)``."""
    batches: SliceBatches = field(default_factory=SliceBatches)

    @property
    def read(self) -> Collection[Observed]:
        """All slices passed to the last :meth:`recall`."""
        return self._read.values()

    def recall(
        self,
        remote: Mapping[str, Collection[Endpoint]],
        observed: Iterable[Manifest],
        options: object,
    ) -> Found:
        """Separate changed slices and endpoints from unchanged ones.

        A change of ``options`` invalidates all settled slices. ``remote`` must have no duplicates.
        """
        if options != self._options:
            self._settled, self._endpoints, self._rest, self._options = {}, {}, {}, options
            self._expected, self.units = {}, {}
        read = self._read
        self._read = {id(one): read.get(id(one)) or self._observe(one) for one in observed}
        self._expected = {}
        self.batches.keep(self._read)
        for at in self._settled.keys() - self._read.keys():
            self._unsettle(self._settled[at])
        for cluster in {*self._endpoints, *remote}:
            self._update_endpoints(cluster, Endpoints.of(remote.get(cluster, ())))
        settled = list(self._settled.values())
        others = [one for at, one in self._read.items() if at not in self._settled]
        return Found(settled, others, {name: list(self._rest[name].values()) for name in remote})

    def expect(self, written: Manifest, desired: Desired, wanted: Mapping[str, Endpoint]) -> None:
        """Record a planned write, so that the next plan need not parse a matching slice."""
        self._expected[written["metadata"]["name"]] = written, desired, wanted

    def _observe(self, manifest: Manifest) -> Observed:
        expected = self._expected.pop(manifest["metadata"]["name"], None)
        if expected is not None:
            written, desired, wanted = expected
            found = as_written(manifest, written, desired)
            if found is not None and self.settle(found, desired, wanted):
                return found
        return observe(manifest)

    def _update_endpoints(self, cluster: str, endpoints: Endpoints) -> None:
        """Update the cache with the current endpoints of ``cluster``.

        Weighting rebuilds every endpoint, so equal endpoints are mapped back to the cached objects.
        An incrementally edited sequence is kept as is, because the next edit is relative to it.
        Only edits are batched: a sequence rebuilt for every plan would request new plans forever.
        """
        before = self._endpoints.get(cluster)
        if endpoints is before:
            return
        before = before or Endpoints()
        removed, added = endpoints.moved(before)
        if not endpoints.is_edited and (same := _equal_pairs(removed.values(), added)):
            endpoints = Endpoints([same.get(id(one)) or one for one in endpoints])
            removed, added = endpoints.moved(before)
        self._endpoints[cluster] = endpoints
        ids = frozenset(removed)
        for one in list(self._settled.values()):
            if one.group.cluster == cluster and not one.ids.isdisjoint(ids):
                self._unsettle(one)
                if endpoints.is_edited:
                    self.batches.add(one.observed)
        rest = self._rest.setdefault(cluster, {})
        for at in removed:
            del rest[at]
            self.units.pop(at, None)
        rest.update(added)

    def _unsettle(self, one: Settled) -> None:
        del self._settled[id(one.observed.manifest)]
        ids = list(map(id, one.endpoints))
        self._rest[one.group.cluster].update(zip(ids, one.endpoints, strict=True))
        if len(one.units) == len(ids):
            self.units.update(zip(ids, one.units, strict=True))

    def invalidate_overlapping(
        self,
        settled: MutableMapping[int, Settled],
        endpoints: Collection[Endpoint],
        others: Iterable[Observed],
    ) -> list[Settled]:
        """Remove and return the ``settled`` slices that overlap ``endpoints`` or ``others``.

        All arguments belong to one group. Overlaps matter because endpoints that share a hostname
        may be merged into one entry, and an address may appear in two slices.
        """
        if not settled:
            return []
        names = {*names_of(endpoints), *(address for one in others for address in one.addresses)}
        names -= {one.address for one in endpoints}  # Unique, so not in a settled slice.
        found: list[Settled] = []
        while more := [one for one in settled.values() if not names.isdisjoint(one.names)]:
            for one in more:
                del settled[one.shard]
                self._unsettle(one)
                names |= one.names
            found += more
        return found

    def settle(self, observed: Observed, desired: Desired, wanted: Mapping[str, Endpoint]) -> bool:
        """Mark a slice as in sync. Return False if it has an address that is not in ``wanted``."""
        place, units = (desired.group, desired.shard), tuple(desired.units)
        try:
            endpoints = tuple([wanted[address] for unit in units for address in unit.addresses])
        except KeyError:
            return False
        ids, rest = frozenset(map(id, endpoints)), self._rest[desired.group.cluster]
        for at in ids:
            del rest[at]
            self.units.pop(at, None)
        settled = Settled(observed, *place, endpoints, units, ids, names_of(endpoints))
        self._settled[id(observed.manifest)] = settled
        return True


class PlanCaches(dict[ServiceKey, PlanCache]):
    """The planning caches of all services that have slices."""

    def of(
        self, key: ServiceKey, owned: Sequence[Manifest], again: Callable[[], None] | None
    ) -> PlanCache:
        """Return the cache for ``key``. It calls ``again`` when it defers slices."""
        memory = self.pop(key, None) or PlanCache()
        memory.batches.again = again
        if owned:
            self[key] = memory
        return memory


def _equal_pairs(old: Collection[Endpoint], new: Mapping[int, Endpoint]) -> dict[int, Endpoint]:
    """Map each key of ``new`` to an equal endpoint in ``old``, if there is one."""
    if set(map(type, old)).isdisjoint(map(type, new.values())):
        return {}  # The cluster is new, or was turned on or off as a whole.
    known = {(one.address, id(one.ports)): one for one in old}
    pairs = ((at, known.get((one.address, id(one.ports)))) for at, one in new.items())
    return {at: one for at, one in pairs if one is not None and one == new[at]}


def names_of(endpoints: Collection[Endpoint]) -> frozenset[str | None]:
    """Return the addresses and hostnames of ``endpoints``."""
    hostnames = [one.hostname for one in endpoints if one.hostname is not None]
    return frozenset([one.address for one in endpoints] + hostnames)
