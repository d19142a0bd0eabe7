"""Finds remote addresses that belong to another service of the local source directory.

Sites that use the same private range meet this, and probes pass because the local server answers.
The addresses stay in use, because the sites might share that server.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from clusters.model import Endpoint, Endpoints, ServiceKey
from clusters.runtime.problem import Problem
from replicator.failover.controllers.inventory import Inventory
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.units import listed

type _Sockets = set[tuple[int | None, str]]
type _Holders = dict[str, dict[ServiceKey, _Sockets]]
"""For each address: the services that list it, with their port numbers and protocols."""
_CURE = (
    "give the machines of the two sites distinct addresses; if both sites share this server, "
    "list it under the same services in both"
)


class _Overlap(NamedTuple):
    service: ServiceKey
    address: str
    local_service: ServiceKey


class DirectoryOverlaps:
    """Compares each remote cluster with the source directory, again whenever either changes."""

    def __init__(self, inventory: Inventory) -> None:
        self._inventory = inventory
        self._local: dict[ServiceKey, Endpoints] = {}
        self._holders: _Holders = {}
        self._known: dict[str, tuple[object, list[_Overlap]]] = {}
        """By cluster: the Merkle root of the state that was compared, and the result."""

    def problems(self) -> Iterator[Problem]:
        """Report each cluster that publishes such an address."""
        self._read_local()
        for remote in self._inventory.remote_view.remotes():
            known = self._known.get(remote.origin)
            root = remote.head and remote.head.root
            if known is None or known[0] != root:
                known = root, sorted(self._overlaps(remote))
                self._known[remote.origin] = known
            if overlaps := known[1]:
                yield _problem(remote.origin, overlaps)

    def _read_local(self) -> None:
        source = self._inventory.source
        local = {key: Endpoints.of(source.local(key).endpoints) for key in source.services()}
        if local != self._local:
            self._local = local
            self._holders = _holders_of((key, pod) for key in local for pod in local[key])
            self._known.clear()

    def _overlaps(self, remote: RemoteOrigin) -> Iterator[_Overlap]:
        if not self._holders:
            return
        remote_holders = _holders_of(
            (key, endpoint)
            for key in remote.index.services()
            for _, endpoint in remote.index.visible(key)
            if endpoint.address in self._holders
        )
        admits = self._inventory.settings.namespaces.admits_service
        for address, theirs in remote_holders.items():
            ours = self._holders[address]
            # A server that both sites list under one service may run others on other ports.
            is_shared = not ours.keys().isdisjoint(theirs)
            for key in filter(admits, theirs.keys() - ours):
                rivals = [other for other in ours if not is_shared or ours[other] & theirs[key]]
                if rivals:
                    yield _Overlap(key, address, min(rivals))


def _holders_of(endpoints: Iterable[tuple[ServiceKey, Endpoint]]) -> _Holders:
    holders: _Holders = {}
    for key, endpoint in endpoints:
        sockets = holders.setdefault(endpoint.address, {}).setdefault(key, set())
        sockets.update((port.port, port.protocol) for port in endpoint.ports or ())
    return holders


def _problem(cluster: str, overlaps: list[_Overlap]) -> Problem:
    descriptions = [
        f"{address} of {service} is the local {local_service}"
        for service, address, local_service in overlaps
    ]
    message = f"clients may reach a local server instead of {cluster}: {listed(descriptions)}"
    return Problem("addresses_overlap", message, _CURE, clusters=(cluster,), count=len(overlaps))
