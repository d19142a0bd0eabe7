"""Plans the writes that bring the managed EndpointSlices of a service to their desired state.

Each slice has one source cluster, address family and port set (rule M1). Packing is stable: an
endpoint stays in its slice. New endpoints go first to slices that need a write anyway, then to free
space in shard order, then to a new slice. Empty slices are deleted. As a result, one changed
endpoint costs one write, a rolling restart never repacks other slices, and planning is idempotent
(rule M3). Comparison applies the API server's defaults and ignores endpoint order and unmanaged
fields.

Endpoints that the API server would reject are reported instead of written (rule M7); an invalid
hostname is simply omitted. Node, zone and hints are never written, and only local endpoints have a
targetRef (rule M4). No slice or endpoint is removed unless its source cluster is ``deletable``
(rule M9).

This module does no I/O. An in-sync slice is skipped until it changes, one of its endpoints changes,
or it receives a new one (:mod:`clusters.slices.plan_cache`).
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from heapq import nsmallest
from itertools import count, groupby
from operator import attrgetter

from clusters.immutable import immutable
from clusters.model import ChangeOp, Endpoint, Endpoints, Manifest, PortSet, ServiceKey, SliceChange
from clusters.names import (
    NOWHERE,
    GroupKey,
    SliceOwner,
    can_exist,
    is_dns_label,
    ports_digest,
)
from clusters.reading.objects import port_key
from clusters.slices.manifest import Desired, Unit, refusal, units_of, updated
from clusters.slices.observed import Observed
from clusters.slices.plan_cache import PlanCache, Settled

_OPS = tuple(ChangeOp)
ENDPOINTS = 100
MOST_ENDPOINTS = 1000
"""Endpoints per slice: the Kubernetes default, and the API server's maximum."""
MOST_OMITTED = 250
"""Addresses that one slice records in annotations, for all of which Kubernetes allows 256 KiB."""
MOST_PORT_SETS = 100
"""The maximum number of port sets written per service and cluster; the first in sort order win.

Each port set needs its own slice, and all slices of a service are planned in one step.
"""


@immutable
class Refused:
    """Endpoints that are not written because the API server would reject them."""

    reason: str
    cluster: str
    endpoints: int


@immutable
class Plan:
    """The ordered writes for one service, and the endpoints that cannot be written."""

    changes: tuple[SliceChange, ...] = ()
    refused: tuple[Refused, ...] = ()


@dataclass(slots=True)
class _Slot:
    """The planned contents of one slice during packing."""

    shard: int
    observed: Observed | None
    units: list[Unit] = field(default_factory=list)
    omitted: int = 0
    """The number of addresses in the omitted ``units``."""
    dirty: bool = False
    settled: bool = False
    """True if the slice is in sync and received no new endpoint."""

    def has_room_for(self, unit: Unit, limit: int) -> bool:
        """Whether the slice can take another entry, if it may have ``limit`` of them."""
        if len(self.units) >= limit:
            return False
        return not unit.omitted or self.omitted + len(unit.addresses) <= MOST_OMITTED

    def add(self, unit: Unit) -> None:
        self.units.append(unit)
        if unit.omitted:
            self.omitted += len(unit.addresses)


@immutable
class _Group:
    """The planning input for one source cluster, address family and port set."""

    service: ServiceKey
    key: GroupKey
    ports: PortSet
    units: tuple[Unit, ...]
    by_address: Mapping[str, Endpoint]
    """The endpoints that ``units`` were built from, by address."""
    observed: Mapping[int, Observed]
    """Existing slices that can be reused, by shard."""
    settled: Mapping[int, Settled]
    """In-sync slices that hold none of ``units``, by shard."""
    taken: frozenset[int]
    """Shards whose names belong to slices that are deferred or cannot be reused."""
    deletable: bool
    belonging: SliceOwner


def full_plan(
    key: ServiceKey,
    remote: Mapping[str, Collection[Endpoint]],
    observed: Sequence[Manifest],
    *,
    deletable: Callable[[str], bool],
    limit: int = ENDPOINTS,
    belonging: SliceOwner = NOWHERE,
    memory: PlanCache | None = None,
) -> Plan:
    """Plan the writes that make the managed slices of ``key`` contain exactly ``remote``.

    ``remote`` maps source clusters to endpoints, and ``observed`` lists the existing slices.
    ``deletable(cluster)`` says whether that cluster's endpoints may be removed. ``limit`` is the
    maximum number of endpoints per slice, ``belonging`` sets the owner and Service of the slices,
    and ``memory`` is the cache from the previous plan.

    Creates come first, then updates, then deletes, each sorted by name. The input manifests are not
    modified, but the planned manifests may share parts with them.
    """
    memory = PlanCache() if memory is None else memory
    remote = {cluster: _limit_port_sets(endpoints) for cluster, endpoints in remote.items()}
    recalled = memory.recall(remote, observed, (limit, belonging))
    if not recalled.others and not any(recalled.rest.values()):
        return Plan()
    wanted, refused = _wanted(key, recalled.rest)
    unsettled = set(wanted)
    settled: dict[GroupKey, dict[int, Settled]] = {}
    for settled_slice in recalled.settled:
        wanted.setdefault(settled_slice.group, (settled_slice.observed.ports, []))
        settled.setdefault(settled_slice.group, {})[settled_slice.shard] = settled_slice
    name_of = partial(belonging.slice_name, key)
    placed, extra = _place(name_of, partial(_shards, wanted, memory.read, limit), recalled.others)
    changes: list[SliceChange] = []
    for group_key in sorted({*unsettled, *placed}):
        ports, endpoints = wanted.get(group_key, (None, []))
        holders = placed.get(group_key, {})
        usable = {shard: item for shard, item in holders.items() if item.family == group_key.family}
        extra += (item for shard, item in holders.items() if shard not in usable)
        in_sync = settled.get(group_key, {})
        for settled_slice in memory.invalidate_overlapping(in_sync, endpoints, usable.values()):
            usable[settled_slice.shard] = settled_slice.observed
            endpoints += settled_slice.endpoints
        due = memory.batches.take(usable, endpoints)
        group = _Group(
            service=key,
            key=group_key,
            ports=ports,
            units=units_of(
                due,
                proxied=belonging.proxied is not None,
                hostnames=belonging.keeps_hostnames(group_key.cluster),
                local=group_key.cluster == belonging.local,
                nodes=belonging.names_nodes,
            ),
            by_address={endpoint.address: endpoint for endpoint in due},
            observed=usable,
            settled=in_sync,
            taken=frozenset(holders) - frozenset(usable),
            deletable=deletable(group_key.cluster),
            belonging=belonging,
        )
        changes += _group_changes(group, limit, memory)
    obsolete = (item for item in extra if item.cluster is not None and deletable(item.cluster))
    changes += (SliceChange(ChangeOp.DELETE, item.manifest) for item in obsolete)
    return Plan(tuple(sorted(changes, key=_order)), tuple(refused))


def _limit_port_sets(endpoints: Collection[Endpoint]) -> Collection[Endpoint]:
    """Keep only the endpoints of the first :data:`MOST_PORT_SETS` port sets."""
    endpoints = Endpoints.of(endpoints)
    if len(endpoints) <= MOST_PORT_SETS or len(endpoints.port_sets) <= MOST_PORT_SETS:
        return endpoints
    first = {*nsmallest(MOST_PORT_SETS, endpoints.port_sets, key=port_key)}
    return Endpoints([endpoint for endpoint in endpoints if endpoint.ports in first])


def _order(change: SliceChange) -> tuple[int, str]:
    return (_OPS.index(change.op), change.name)


def _wanted(
    key: ServiceKey, remote: Mapping[str, Collection[Endpoint]]
) -> tuple[dict[GroupKey, tuple[PortSet, list[Endpoint]]], list[Refused]]:
    """Group the endpoints and set aside the groups that the API server would reject."""
    groups: dict[GroupKey, tuple[PortSet, list[Endpoint]]] = {}
    refused: list[Refused] = []
    for cluster in sorted(filter(remote.get, remote)):
        digests: dict[PortSet, str] = {}
        for (ports, family), alike in groupby(remote[cluster], attrgetter("ports", "family")):
            if ports not in digests:
                digests[ports] = ports_digest(ports)
            group = GroupKey(cluster, family, digests[ports])
            groups.setdefault(group, (ports, []))[1].extend(alike)
    for group, (ports, endpoints) in sorted(groups.items()):
        reason = _unwritable(key, group.cluster) or refusal(ports)
        if reason:
            refused.append(Refused(reason, group.cluster, len(endpoints)))
            del groups[group]
    return groups, refused


def _unwritable(key: ServiceKey, cluster: str) -> str:
    """Return a reason code if the service or cluster name is invalid, else ""."""
    if not can_exist(key):
        return "bad_service_name"
    return "" if is_dns_label(cluster) else "bad_cluster_name"


def _shards(
    wanted: Mapping[GroupKey, tuple[PortSet, list[Endpoint]]], read: Iterable[Observed], limit: int
) -> dict[GroupKey, int]:
    """Return an upper bound on the number of shards in each group."""
    alike = Counter((observed.family, observed.ports) for observed in read)
    return {
        group: alike[group.family, ports] + len(endpoints) // limit + 1
        for group, (ports, endpoints) in wanted.items()
    }


def _place(
    name_of: Callable[[GroupKey, int], str],
    shards: Callable[[], Mapping[GroupKey, int]],
    seen: Iterable[Observed],
) -> tuple[dict[GroupKey, dict[int, Observed]], list[Observed]]:
    """Assign observed slices to groups and shards; also return the slices that match none.

    A slice matches if its name agrees with its key annotation, or is the generated name of one of a
    group's first ``shards``. A copy under another name is extra. The search per cluster is bounded
    by the number of slices and endpoints, because any user can create a slice that looks managed.
    """
    names: dict[str, tuple[GroupKey, int]] | None = None
    placed: dict[GroupKey, dict[int, Observed]] = {}
    extra: list[Observed] = []
    for item in sorted(seen, key=lambda item: item.name):
        stored = item.stored
        if stored is not None and item.name == name_of(stored[1], stored[2]):
            placed.setdefault(stored[1], {})[stored[2]] = item
            continue
        if names is None:
            names = {
                name_of(group, shard): (group, shard)
                for group, number in shards().items()
                for shard in range(number)
            }
        where = names.get(item.name)
        if where is None:
            extra.append(item)
        else:
            placed.setdefault(where[0], {})[where[1]] = item
    return placed, extra


def _group_changes(group: _Group, limit: int, memory: PlanCache) -> list[SliceChange]:
    """Return the writes for one group, and record its in-sync slices in ``memory``."""
    if not group.units and not group.settled and not group.deletable:
        return []
    slots = (slot for slot in _pack(group, limit) if not slot.settled)
    return [change for slot in slots if (change := _slot_change(group, slot, memory))]


def _slot_change(group: _Group, slot: _Slot, memory: PlanCache) -> SliceChange | None:
    if not slot.units:
        return SliceChange(ChangeOp.DELETE, slot.observed.manifest) if slot.observed else None
    desired = Desired(
        group.service, group.key, slot.shard, group.ports, tuple(slot.units), group.belonging
    )
    if slot.observed is None:
        change = SliceChange(ChangeOp.CREATE, desired.manifest())
    elif slot.observed.in_sync_with(desired):
        memory.settle(slot.observed, desired, group.by_address)
        return None
    else:
        change = SliceChange(ChangeOp.UPDATE, updated(slot.observed.manifest, desired))
    memory.expect(change.manifest, desired, group.by_address)
    return change


def _pack(group: _Group, limit: int) -> list[_Slot]:
    """Assign entries to slots with the fewest moves. Return the slots by shard, even if empty."""
    slots = {shard: _Slot(shard, group.observed[shard]) for shard in sorted(group.observed)}
    holder: dict[str, _Slot] = {}
    for shard in reversed(slots):
        holder.update(dict.fromkeys(group.observed[shard].addresses, slots[shard]))
    unassigned: list[Unit] = []
    for unit in group.units:
        home = holder.get(unit.addresses[0])
        home = home or next(filter(None, map(holder.get, unit.addresses)), None)
        if home is not None and home.has_room_for(unit, limit):
            home.add(unit)
        else:
            unassigned.append(unit)
    if not group.deletable:
        _keep_all(group, slots)
    if not unassigned:
        return list(slots.values())
    for slot in slots.values():
        slot.dirty = slot.observed is not None and not slot.observed.holds_exactly(slot.units)
    for shard, settled in group.settled.items():
        if len(settled.units) < limit:
            slots[shard] = _Slot(shard, settled.observed, settled=True)
            for unit in settled.units:
                slots[shard].add(unit)
    _assign(unassigned, slots, group.taken.union(group.settled), limit)
    return [slots[shard] for shard in sorted(slots)]


def _keep_all(group: _Group, slots: Mapping[int, _Slot]) -> None:
    """Retain endpoints that are no longer desired but may not be deleted yet."""
    wanted = {address for unit in group.units for address in unit.addresses}
    for slot in slots.values():
        assert slot.observed is not None  # noqa: S101 - no new slot has been added yet
        for unit in slot.observed.units:
            kept = tuple(address for address in unit.addresses if address not in wanted)
            if kept:
                slot.add(replace(unit, addresses=kept))


def _assign(
    unassigned: Iterable[Unit], slots: dict[int, _Slot], taken: frozenset[int], limit: int
) -> None:
    """Place new entries in dirty slots first, then in other free space, then in new slots."""
    open_slots = sorted(slots.values(), key=lambda slot: (not slot.dirty, slot.shard), reverse=True)
    unused = (shard for shard in count() if shard not in slots and shard not in taken)
    for unit in unassigned:
        while open_slots and not open_slots[-1].has_room_for(unit, limit):
            open_slots.pop()
        if not open_slots:
            shard = next(unused)
            slots[shard] = _Slot(shard, None, dirty=True)
            open_slots.append(slots[shard])
        open_slots[-1].add(unit)
        open_slots[-1].settled = False
