"""An index of one origin's elements by Service, plus its cluster metadata and decisions.

The index is updated with each commit, so reading a Service needs no scan. Endpoints are visible
only while their Service is exported, regardless of arrival order. A rejected address is hidden, but
still stored and relayed, because a signature covers a cluster's whole state.
"""

from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, MutableMapping
from copy import copy
from dataclasses import dataclass, field
from itertools import chain, filterfalse, islice

from clusters.addresses import ANYTHING, LOCAL, Allowed
from clusters.model import Edit, Endpoint, Endpoints, ExportedService, PortSet, ServiceKey
from crdt import Change, OriginSet
from replicator.gossip.origins import elements as projection
from replicator.gossip.origins.copy_on_write import Blocks, Layer, put_all, starting, taken
from replicator.gossip.origins.decisions import (
    DECISION_LIMIT,
    Decision,
    Topic,
    decision_of,
    is_decision,
    topic_of,
)
from replicator.gossip.origins.quota import Tally, Use
from replicator.gossip.origins.schema import CLUSTER, ENDPOINT, EXPORT

_MOST_DECISIONS = 2 * DECISION_LIMIT
"""Maximum decisions indexed per origin: twice the number that a correct agent publishes."""
LARGE = 100
"""Services with more endpoints than this are read incrementally."""
MOST_SHOWN = 20_000
"""Maximum visible endpoints per Service and cluster; the first in element order are used. A Service
is planned in one step, so this limit bounds the time that the event loop is blocked.
"""
_UNREAD = (b"",)
_STALE = 2
"""The endpoint cache is pruned when it exceeds this multiple of the live endpoint count."""
_LAYERED = ("_endpoints", "_exports", "_hidden", "_rejected", "_revisions", "decisions")


@dataclass(slots=True)
class Read:
    """The cached result of the last read of a Service.

    Without it, one changed pod of 5,000 takes 18 times the importer's CPU time
    (``bench.write_path``).
    """

    known: dict[bytes, tuple[bytes | None, Endpoint]] = field(default_factory=dict)
    """The stored bytes and decoded endpoint of each element."""
    elements: list[bytes] = field(default_factory=list)
    """The elements of :attr:`endpoints`, in order."""
    endpoints: Endpoints = field(default_factory=Endpoints)
    stale: set[bytes] = field(default_factory=set)
    """Elements added, removed or updated since the last read."""
    whole: bool = False
    """True if no element was omitted as a duplicate or for exceeding the limit."""
    export: ExportedService | None = None
    revision: object = None
    """The commit that had last changed the Service."""

    def has_room(self, place: int, address: str) -> bool:
        """Return whether inserting at ``place`` cannot create a duplicate or exceed the limit."""
        beside = self.elements[max(0, place - 1) : place + 1]
        alone = all(self.known[element][1].address != address for element in beside)
        return alone and len(self.elements) < MOST_SHOWN


def touched(changes: Iterable[Change]) -> frozenset[ServiceKey]:
    """Return the Services whose visible state may have changed."""
    keys = []
    prefix = b""
    for change in changes:
        element = change.element
        if not prefix or not element.startswith(prefix):
            keys.append(projection.service_of(element))
            prefix = projection.service_prefix(element)
    return frozenset(key for key in keys if key is not None)


def _deduplicated(endpoints: Iterable[tuple[bytes, Endpoint]]) -> list[bytes]:
    """Deduplicate sorted elements by address and ports, keeping the first of each.

    A newer release may distinguish endpoints by fields that this release ignores.
    """
    distinct: list[bytes] = []
    before = None
    others = set[PortSet]()
    for element, endpoint in endpoints:
        if before is None or endpoint.address != before.address:
            before = endpoint
            others = set()
        elif endpoint.ports == before.ports or endpoint.ports in others:
            continue
        else:
            others.add(endpoint.ports)
        distinct.append(element)
    return distinct


class ServiceIndex:
    """Index over the live elements of one :class:`~crdt.OriginSet`."""

    def __init__(self, elements: OriginSet, allowed: Allowed = ANYTHING) -> None:
        """Index the current ``elements``, hiding those outside ``allowed``."""
        self._set = elements
        self._allowed = allowed
        self._hidden: MutableMapping[bytes, None] = {}
        self._rejected: MutableMapping[bytes, None] = {}
        self._endpoints: MutableMapping[ServiceKey, Blocks] = {}
        """Tuples use far less memory than sets, are cheap to copy and, unlike lists, are not
        tracked by the garbage collector.
        """
        self._exports: MutableMapping[ServiceKey, bytes] = {}
        self._revisions: MutableMapping[ServiceKey, object] = {}
        """Identifies the last commit that changed each Service, so that readers skip the others."""
        self._cluster: bytes | None = None
        self.decisions: MutableMapping[Topic, Decision] = {}
        """The operator decisions that the origin publishes. Signatures are not verified here."""
        self.decisions_moved = 0
        """Number of changes to :attr:`decisions`."""
        self.tally = Tally()
        self._read: dict[ServiceKey, Read] = {}
        """Cached reads of large Services that can still be updated incrementally."""
        self._read_before: dict[ServiceKey, Read] = {}
        """In a fork, the parent's cached reads. They are invalidated only at the commit."""
        self._insert_all()

    def _insert_all(self) -> None:
        self.apply(Change(element, None, value, at) for element, at, value in self._set.live())

    def bare(self) -> ServiceIndex:
        """Return an empty index to be filled by a snapshot."""
        other = copy(self)
        other._clear()  # noqa: SLF001 - same class
        return other

    def rebuilt(self) -> ServiceIndex:
        """Return a new index of the set's current contents."""
        other = self.bare()
        other._insert_all()  # noqa: SLF001 - same class
        return other

    def fork(self) -> ServiceIndex:
        """Return a copy-on-write index for the next commit. Do not modify this one meanwhile.

        The cost of forking and of :meth:`settle` grows with the number of cached reads, not with
        the size of the index.
        """
        other = copy(self)
        other._detach()  # noqa: SLF001 - same class
        return other

    def settle(self) -> None:
        """Commit this fork, which then replaces its parent index."""
        for name in _LAYERED:
            held = getattr(self, name)
            if isinstance(held, Layer):
                setattr(self, name, held.settled())
        self.tally.settle()
        noted = self._read
        self._read = {}
        for key, last in self._read_before.items():
            if key in noted and noted[key].whole == last.whole:
                last.stale |= noted[key].stale
                if len(last.stale) < len(last.elements):
                    self._read[key] = last
        self._read_before = {}

    def _clear(self) -> None:
        # Clearing the index removes its decisions, which counts as a change.
        self.decisions_moved += bool(self.decisions)
        self._endpoints = {}
        self._exports = {}
        self._cluster = None
        self._hidden = {}
        self._rejected = {}
        self._revisions = {}
        self.decisions = {}
        self.tally = Tally()
        self._read = {}

    def _detach(self) -> None:
        """Detach this shallow copy so that its changes do not affect the parent."""
        for name in _LAYERED:
            setattr(self, name, Layer(getattr(self, name)))
        self.tally = self.tally.fork()
        self._read_before = self._read
        read = self._read.items()
        self._read = {key: Read(elements=last.elements, whole=last.whole) for key, last in read}

    def apply(self, changes: Iterable[Change]) -> set[ServiceKey]:
        """Apply a commit's changes and return the Services whose visible state may differ."""
        changed: set[ServiceKey] = set()
        added: dict[bytes, str] = {}  # Consecutive new endpoints of a Service are indexed together.
        last: ServiceKey | None = None
        for element, before, after, _ in changes:
            kind, key, address = projection.place_of(element)
            if key != last or after is None:
                self._insert_endpoints(last, added)
                last = key
                added = {}
            if key is not None:
                changed.add(key)
                if key in self._read:
                    self._invalidate(key, element, stays=before is not None and after is not None)
            else:
                self._index_decision(element, after)
            if before is None and kind == ENDPOINT:
                added[element] = address
            elif before is None:
                self._insert(element)
            elif after is None:
                self._discard(element, key)
        self._insert_endpoints(last, added)
        self._revise(changed)
        return changed

    def _revise(self, keys: Iterable[ServiceKey]) -> None:
        revision = object()  # rule remote read
        for key in keys:
            if self.has(key):
                self._revisions[key] = revision
            else:
                self._revisions.pop(key, None)

    def is_current(self, key: ServiceKey, last: Read) -> bool:
        """Return whether a Service is unchanged since :meth:`recall` filled ``last``."""
        return last.revision is self._revisions.get(key)

    def _invalidate(self, key: ServiceKey, element: bytes, *, stays: bool) -> None:
        """Invalidate one cached element, or the Service's whole cached read."""
        last = self._read[key]
        if projection.kind_of(element) == ENDPOINT:
            last.stale.add(element)
            followed = (stays or last.whole) and len(last.stale) < len(last.elements)
        else:
            followed = stays
        if not followed:
            del self._read[key]

    def _index_decision(self, element: bytes, value: bytes | None) -> None:
        """Index the decision in an element, or remove it if ``value`` is None or malformed."""
        if not is_decision(element):
            return
        self.decisions_moved += 1
        decision = None if value is None else decision_of(element, value)
        if decision is not None:
            if len(self.decisions) < _MOST_DECISIONS or decision.topic in self.decisions:
                self.decisions[decision.topic] = decision
        else:
            topic = topic_of(element)
            if topic is not None:
                self.decisions.pop(topic, None)

    def _insert(self, element: bytes) -> None:
        kind, key, _ = projection.place_of(element)
        self.tally.put(element)
        if kind == CLUSTER:
            self._cluster = element
        elif kind == EXPORT and key is not None:
            self._exports[key] = element

    def _insert_endpoints(self, key: ServiceKey | None, addresses: dict[bytes, str]) -> None:
        if key is None or not addresses:
            return
        self.tally.put_endpoints(key.namespace, addresses)
        self._endpoints[key] = put_all(self._endpoints.get(key, ()), addresses)
        accepted = self._allowed.offers_in(key.namespace)
        networks = self._allowed.networks
        for element, address in addresses.items():
            if not accepted or not projection.may_be_visible(address, networks):
                self._hidden[element] = None
                if accepted:
                    self._rejected[element] = None

    def _discard(self, element: bytes, key: ServiceKey | None) -> None:
        self.tally.drop(element)
        if key is None:
            if element == self._cluster:
                self._cluster = None
        elif self._exports.get(key) == element:
            del self._exports[key]
        else:
            self._hidden.pop(element, None)
            self._rejected.pop(element, None)
            left = taken(self._endpoints[key], element)
            if left:
                self._endpoints[key] = left
            else:
                del self._endpoints[key]

    @property
    def use(self) -> Use:
        """The origin's quota usage."""
        elements = self._set
        tally = self.tally
        return Use(len(elements), elements.size, tally.objects, tally.namespaces)

    def hidden_by(self, element: bytes) -> str | None:
        """Describe why an endpoint is hidden, or return None if it is visible."""
        _, key, address = projection.place_of(element)
        if key is not None and not self._allowed.offers_in(key.namespace):
            return "the setting accept"
        if projection.may_be_visible(address, self._allowed.networks):
            return None
        allowed = projection.may_be_visible(address, LOCAL.networks)
        return "the setting networks" if allowed else "its address type"

    @property
    def hidden(self) -> int:
        """Number of endpoints hidden from local consumers."""
        return len(self._hidden)

    @property
    def rejected_addresses(self) -> Collection[bytes]:
        """Elements that are hidden because of their address rather than by ``accept``."""
        return self._rejected

    def services(self) -> list[ServiceKey]:
        """Return the sorted exported Services in namespaces that this cluster accepts."""
        return sorted(key for key in self._exports if self._allowed.offers_in(key.namespace))

    @property
    def offered(self) -> int:
        """Number of exported Services in accepted namespaces."""
        return sum(self._allowed.offers_in(key.namespace) for key in self._exports)

    def has(self, key: ServiceKey) -> bool:
        """Return whether a Service has any elements, even if it is not exported."""
        return key in self._exports or key in self._endpoints

    def stated(self, key: ServiceKey) -> int:
        """Return a Service's endpoint count, including hidden endpoints."""
        return sum(map(len, self._endpoints.get(key, ())))

    def all_services(self) -> set[ServiceKey]:
        """Return all Services that have elements, including unexported ones."""
        return {*self._exports, *self._endpoints}

    def elements(self, key: ServiceKey) -> Iterator[bytes]:
        """Yield a Service's endpoint and export elements in no particular order."""
        yield from chain.from_iterable(self._endpoints.get(key, ()))
        if key in self._exports:
            yield self._exports[key]

    def beginning(self, key: ServiceKey, prefix: bytes) -> Iterator[bytes]:
        """Yield a Service's endpoint elements that start with ``prefix``, without a full scan."""
        return starting(self._endpoints.get(key, ()), prefix)

    def export(self, key: ServiceKey) -> ExportedService | None:
        """Return a Service's export, or None if it is not exported or not accepted."""
        element = self._exports.get(key) if self._allowed.offers_in(key.namespace) else None
        entry = None if element is None else self._set.get(element)
        return None if entry is None else projection.export_of(entry[1])

    def rejected(self, key: ServiceKey) -> Iterator[str]:
        """Return the addresses of an accepted service that are outside the allowed ranges."""
        if self._rejected:
            yield from map(
                projection.address_of, filter(self._rejected.__contains__, self.elements(key))
            )

    def hides_ready(self, key: ServiceKey) -> bool:
        """Return whether a Service has a ready endpoint that is hidden from local consumers."""
        states = self._states(self._hidden_of(key))
        return any(projection.is_ready(value) for _, _, value in states)

    def hidden_endpoints(self, key: ServiceKey) -> Endpoints:
        """Return a Service's endpoints that are hidden from local consumers."""
        states = self._states(self._hidden_of(key))
        return Endpoints(projection.endpoint_of(element, value) for element, _, value in states)

    def _hidden_of(self, key: ServiceKey) -> Iterator[bytes]:
        return filter(self._hidden.__contains__, self.elements(key) if self._hidden else ())

    def shows_ready(self, key: ServiceKey) -> bool:
        """Return whether a Service has a visible, ready endpoint."""
        return any(projection.is_ready(value) for _, _, value in self._seen(key))

    def count(self, key: ServiceKey) -> tuple[int, int]:
        """Return a Service's numbers of visible and ready endpoints."""
        ready = [projection.is_ready(value) for _, _, value in self._seen(key)]
        return len(ready), sum(ready)

    def visible(self, key: ServiceKey) -> list[tuple[int, Endpoint]]:
        """Return (stamp, endpoint) for a Service's visible endpoints, by address and ports."""
        return [
            (stamp, projection.endpoint_of(element, value))
            for element, stamp, value in self._seen(key)
        ]

    def recall(self, key: ServiceKey, last: Read) -> Endpoints:
        """Return a Service's visible endpoints, using and updating the cache in ``last``.

        Unchanged endpoints keep their object identity. For a large Service only changed elements
        are read, and the same collection is returned if nothing changed.
        """
        if self.is_current(key, last):
            return last.endpoints
        if self._read.pop(key, None) is not last or not self._refresh(last):
            self._read_all(key, last)
        last.export = self.export(key)
        last.revision = self._revisions.get(key)
        if len(last.elements) > LARGE:
            self._read[key] = last
        return last.endpoints

    def _read_all(self, key: ServiceKey, last: Read) -> None:
        known = last.known
        elements = list(self._elements_seen(key))
        stored = dict(zip(elements, self._set.stored(elements), strict=True))
        fresh = [
            element for element, now in stored.items() if known.get(element, _UNREAD)[0] is not now
        ]
        if not fresh and last.whole and elements == last.elements:
            last.stale.clear()
            return
        for element, _, value in self._states(fresh):
            known[element] = stored[element], projection.endpoint_of(element, value)
        if len(known) > _STALE * len(elements):
            for element in known.keys() - stored.keys():
                del known[element]
        elements = _deduplicated((element, known[element][1]) for element in elements)
        last.elements = elements
        last.stale = set()
        last.endpoints = Endpoints([known[element][1] for element in elements])
        last.whole = len(elements) == len(stored) < MOST_SHOWN

    def _refresh(self, last: Read) -> bool:
        """Refresh the stale elements. Return False if a full read is required."""
        stale = sorted(last.stale)
        last.stale = set()
        edits: list[Edit] = []
        for element, stored in zip(stale, self._set.stored(stale), strict=True):
            place = bisect_left(last.elements, element)
            shown = last.elements[place : place + 1] == [element]
            if shown:
                del last.elements[place], last.known[element]
                edits.append((place, None))
            entry = self._set.get(element)
            if entry is None or element in self._hidden or not (shown or last.whole):
                continue
            endpoint = projection.endpoint_of(element, entry[1])
            if not shown and not last.has_room(place, endpoint.address):
                return False
            last.elements.insert(place, element)
            last.known[element] = stored, endpoint
            edits.append((place, endpoint))
        last.endpoints = last.endpoints.edited(edits)
        return True

    def _elements_seen(self, key: ServiceKey) -> Iterator[bytes]:
        """Yield the elements of a Service's visible endpoints."""
        elements = chain.from_iterable(self._endpoints.get(key, ()) if key in self._exports else ())
        return islice(filterfalse(self._hidden.__contains__, elements), MOST_SHOWN)

    def _seen(self, key: ServiceKey) -> Iterator[tuple[bytes, int, bytes]]:
        """Yield (element, stamp, value) for a Service's visible endpoints."""
        return self._states(self._elements_seen(key))

    def _states(self, elements: Iterable[bytes]) -> Iterator[tuple[bytes, int, bytes]]:
        for element in elements:
            entry = self._set.get(element)
            assert entry is not None  # noqa: S101 - the set and index are updated together
            yield element, entry[0], entry[1]

    def cluster(self) -> projection.ClusterInfo | None:
        """Return the origin's cluster metadata, if it has published any."""
        entry = None if self._cluster is None else self._set.get(self._cluster)
        return None if entry is None else projection.cluster_info(entry[1])
