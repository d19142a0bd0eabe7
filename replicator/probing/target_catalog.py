"""Reads probe targets from the endpoints that one cluster publishes."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from hashlib import blake2s
from itertools import chain, islice, zip_longest
from typing import NamedTuple, TypeVar

from clusters.model import Endpoint, ServiceKey
from replicator.probing.ports import probed_numbers
from replicator.probing.publication import Publication, pod_of, zone_of
from replicator.routing.model import VerdictScope
from replicator.routing.source import ProbeTargets

SWEEP_SIZE = 96
"""The most targets that are tried, apart from the usual ones, before a verdict."""
_SWEEP_ENDPOINTS = 10_000
"""A sweep stops looking at further services after this many endpoints."""
_PORTS = 4
_PROVEN_PORTS = 10_000
_T = TypeVar("_T")


class ServicePort(NamedTuple):
    """Targets that a firewall is expected to treat alike."""

    service: ServiceKey
    port: int
    family: str

    @property
    def scope(self) -> VerdictScope:
        """The scope of a verdict on this port."""
        return VerdictScope("", *self)


@dataclass(slots=True, eq=False)
class Target:
    """One address and port, with the result of its latest probe."""

    address: str
    kind: ServicePort
    zone: str | None
    node: str
    pod: str
    turn: int = 0
    """The number of the latest probe sent to it."""
    accepted_turn: int = 0
    """The number of the latest probe sent to any target when this one last accepted."""
    failed: bool = False
    answered: bool = False
    """The latest probe was accepted and no other is in flight."""


class Catalog:
    """Remembers what each service published when it was last read, and which ports accept."""

    def __init__(self, cluster: str, source: ProbeTargets, seed: int) -> None:
        """Agents with different values of ``seed`` choose different pods."""
        self._cluster, self._source, self._seed = cluster, source, seed
        self._zones: dict[ServiceKey, tuple[str | None, ...]] = {}
        self._steps: dict[str | None, int] = {}
        self._publications: dict[ServiceKey, Publication] = {}
        self.proven: dict[ServicePort, None] = {}
        """The ports that have accepted a probe, the latest last. They outlive their pods."""

    def prove(self, kind: ServicePort) -> None:
        """Note that a port has accepted a probe."""
        self.proven.pop(kind, None)
        self.proven[kind] = None
        if len(self.proven) > _PROVEN_PORTS:
            del self.proven[next(iter(self.proven))]

    def publication(self, key: ServiceKey) -> Publication:
        """Return a service as it was last read."""
        return self._publications.get(key) or Publication(key, (), opted_out=False)

    def publications(self, zone: str | None) -> Iterator[Publication]:
        """Yield the services that may get traffic in a zone, or anywhere for None."""
        return (one for one in self._publications.values() if zone in one.nodes)

    def has_one_node(self, zone: str | None) -> bool:
        """Whether all endpoints of a zone, probed or not, are on the same node."""
        nodes = (node for one in self.publications(zone) for node in one.nodes[zone])
        first = next(nodes, None)
        return all(node == first for node in nodes)

    def published(self) -> list[ServiceKey]:
        """Return all services of the cluster, shuffled."""
        return sorted(self._source.services_of(self._cluster), key=self._shuffled)

    def _shuffled(self, value: object) -> int:
        return int.from_bytes(blake2s(f"{value}/{self._seed}".encode(), digest_size=4).digest())

    def read(self, key: ServiceKey) -> list[Endpoint]:
        """Return the endpoints of a service that may be probed."""
        allowed = self._source.probeable(self._cluster, key)
        if endpoints := allowed or self._source.imported(self._cluster, key):
            self._publications[key] = Publication(key, endpoints, opted_out=not allowed)
        else:
            self._publications.pop(key, None)
        found = self.publication(key).probed
        if not found:
            self._zones.pop(key, None)
            return []
        self._zones[key] = tuple(dict.fromkeys(map(zone_of, found)))
        start = self._shuffled(key) % len(found)
        return found[start:] + found[:start]

    def services(self, zone: str | None) -> list[ServiceKey]:
        """Return the services of a zone, or all for None."""
        return [key for key, zones in self._zones.items() if zone is None or zone in zones]

    def targets(self, kind: ServicePort, zone: str) -> list[Target]:
        """Return current targets of one service port in a zone."""
        here, _ = _split(self.read(kind.service), zone)
        return [one for one in varied(kind.service, here, SWEEP_SIZE, [kind]) if one.kind == kind]

    def sweep(
        self, zone: str | None, first: Collection[ServiceKey] = ()
    ) -> tuple[list[Target], list[Target]]:
        """Return targets of as many services as possible in a zone, or anywhere for None.

        The second list has targets of the same services in other zones. The services in ``first``
        have priority, then those that have accepted a probe, and then those that span zones.
        """
        inside, outside, budget = [], [], _SWEEP_ENDPOINTS
        keys = self.services(zone)
        proven = {kind.service for kind in self.proven}
        keys.sort(key=lambda key: (key not in first, key not in proven, len(self._zones[key]) == 1))
        for key in keys[:SWEEP_SIZE]:
            endpoints = self.read(key)
            here, elsewhere = _split(endpoints, zone)
            inside.append(varied(key, here, SWEEP_SIZE))
            outside.append(varied(key, elsewhere, SWEEP_SIZE))
            budget -= len(endpoints)
            if budget <= 0:
                break
        return first_of_each(inside, SWEEP_SIZE), first_of_each(outside, SWEEP_SIZE)

    def explore(self, zone: str | None) -> list[Target]:
        """Return the next of all targets in a zone, and one of the same port in another zone.

        Services take turns. The result is shorter if there is no such target.
        """
        if not (services := self.services(zone)):
            return []
        step = self._steps[zone] = self._steps.get(zone, -1) + 1
        visit, index = divmod(step, len(services))
        key = services[index]
        here, elsewhere = _split(self.read(key), zone)
        if not here:
            return []
        lap, index = divmod(visit, len(here))
        numbers = probed_numbers(here[index].ports)
        target = target_of(key, here[index], numbers[(lap + index) % len(numbers)])
        port, family = target.kind[1:]
        alike = [
            one for one in elsewhere if one.family == family and port in probed_numbers(one.ports)
        ]
        return [target, target_of(key, alike[visit % len(alike)], port)] if alike else [target]

    def forget(self, zone: str) -> None:
        """Drop the position of :meth:`explore` in a zone."""
        self._steps.pop(zone, None)


def _split(endpoints: list[Endpoint], zone: str | None) -> tuple[list[Endpoint], list[Endpoint]]:
    """Return the endpoints in a zone, and those that are known to be in another."""
    if zone is None:
        return endpoints, []
    here = [one for one in endpoints if one.zone == zone]
    return here, [one for one in endpoints if zone_of(one) not in {zone, None}]


def target_of(key: ServiceKey, endpoint: Endpoint, port: int) -> Target:
    """Return one port of an endpoint as a target."""
    kind, node = ServicePort(key, port, endpoint.family), endpoint.node or endpoint.address
    return Target(endpoint.address, kind, zone_of(endpoint), node, pod_of(key, endpoint))


def varied(
    key: ServiceKey, endpoints: Iterable[Endpoint], most: int, first: Collection[ServicePort] = ()
) -> Iterator[Target]:
    """Yield targets on up to ``most`` endpoints, alternating between zones and then nodes.

    Each endpoint contributes a few ports, starting with those in ``first``.
    """
    groups: dict[object, dict[str, Endpoint]] = {}
    spare = []
    for one in endpoints:
        nodes = groups.setdefault((one.zone, one.family, one.ports), {})
        if len(nodes) < most and nodes.setdefault(one.node or one.address, one) is not one:
            spare.append(one)
    for one in islice(
        chain(_interleaved(nodes.values() for nodes in groups.values()), spare), most
    ):
        targets = [target_of(key, one, port) for port in probed_numbers(one.ports)]
        yield from sorted(targets, key=lambda target: target.kind not in first)[:_PORTS]


def first_of_each(groups: Iterable[Iterable[_T]], most: int) -> list[_T]:
    """Return the first item of every group, then the second, and so on, up to ``most``."""
    return list(islice(_interleaved(groups), most))


def _interleaved(groups: Iterable[Iterable[_T]]) -> Iterator[_T]:
    return (item for row in zip_longest(*groups) for item in row if item is not None)
