"""Compares a planned write with newer inputs by the endpoints that it turns on and off.

The newer inputs are a whole plan, or only the routed endpoints, which cost far less to compute.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import compress
from typing import NamedTuple

from clusters.model import ADDRESS_OF, ChangeOp, Endpoint, Manifest, SliceChange, is_proxy_fallback
from clusters.names import is_of_global_service, source_cluster_of
from clusters.slices.observed import slices_by_name
from replicator.failover.controllers.gap_guard import Audience, audience
from replicator.failover.controllers.own_slices import ready_addresses, serving_addresses
from replicator.failover.routing.model import Output

_Use = tuple[Audience, str, str]
"""The clients of an endpoint, a condition that is true for it, and its address."""
type Routed = Mapping[Output, Mapping[str, Sequence[Endpoint]]]
"""The endpoints that each written output should have, by source cluster."""
type WriteCheck = Callable[[SliceChange, Sequence[Manifest]], bool]
"""Whether a write is still wanted, given the service's current objects."""


class Switches(NamedTuple):
    """The endpoint conditions that some writes set and clear."""

    on: set[_Use]
    off: set[_Use]

    def include(self, change: SliceChange, owned: Sequence[Manifest]) -> bool:
        """Whether these turn off all that ``change`` turns off, and on some that it turns on."""
        on, off = switches([change], owned)
        return off <= self.off and (not on or not on.isdisjoint(self.on))


def switches(changes: Iterable[SliceChange], owned: Sequence[Manifest]) -> Switches:
    """Return what ``changes`` do to the endpoints in a service's ``owned`` objects."""
    slices = slices_by_name(owned)
    switched = Switches(set(), set())
    for change in changes:
        if change.kind == "EndpointSlice":
            before = _uses(slices[change.name]) if change.name in slices else set()
            after = set() if change.op is ChangeOp.DELETE else _uses(change.manifest)
            switched.on.update(after - before)
            switched.off.update(before - after)
    return switched


def follows_routes(routed: Routed, change: SliceChange, owned: Sequence[Manifest]) -> bool:
    """Whether the routes use nothing that ``change`` turns off, and some of what it turns on.

    This is false for an endpoint that only moves to another slice, which takes a plan to judge.
    """
    on, off = switches([change], owned)
    if not on and not off:
        return True
    output = Output.GLOBAL if is_of_global_service(change.manifest) else Output.IMPORT
    clusters = routed.get(Output.SLICES if Output.SLICES in routed else output)
    cluster = source_cluster_of(change.manifest)
    clients = audience(change.manifest)
    if clusters is None or cluster is None or any(former != clients for former, _, _ in off):
        return False
    endpoints = clusters.get(cluster, ())
    addresses = {address for _, _, address in on | off}
    switched = compress(endpoints, map(addresses.__contains__, map(ADDRESS_OF, endpoints)))
    used = _routed_uses(switched, clients)
    return off.isdisjoint(used) and (not on or not on.isdisjoint(used))


def _uses(manifest: Manifest) -> set[_Use]:
    clients = audience(manifest)
    ready = {(clients, "ready", address) for address in ready_addresses(manifest)}
    return ready | {(clients, "serving", address) for address in serving_addresses(manifest)}


def _routed_uses(endpoints: Iterable[Endpoint], clients: Audience) -> set[_Use]:
    """Return what :func:`_uses` would find in a slice of these endpoints."""
    uses = set[_Use]()
    for endpoint in endpoints:
        if endpoint.ready:
            uses.add((clients, "ready", endpoint.address))
        if endpoint.ready or is_proxy_fallback(endpoint):
            uses.add((clients, "serving", endpoint.address))
    return uses
