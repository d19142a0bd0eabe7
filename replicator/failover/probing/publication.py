"""Reads a service's endpoints in one cluster: which to probe, and what probes cannot test."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from clusters.model import Endpoint, Endpoints
from replicator.failover.probing.ports import probed_numbers, skips_port

_LABEL_LENGTH = 253
"""The longest Kubernetes object name. It bounds what a peer's zone adds to the checkpoint."""
_MOST_PORTS = 32
"""Further ports of an address count as skipped, so they are assumed to work."""


class Listener(NamedTuple):
    """An endpoint to probe, with its ports. If any field changes, earlier results are dropped."""

    address: str
    zone: str | None
    node: str | None
    pod: str | None
    ports: frozenset[int]


@dataclass(frozen=True, slots=True)
class Publication:
    """Where a service's pods run in one cluster, and whether probes can test all its ports."""

    fully_probed: bool
    """Probes can test every port."""
    unprobeable: bool
    """No endpoint could be probed even if it were ready."""
    hosts: dict[str | None, tuple[str, ...]]
    """Up to two of the nodes whose endpoints may get traffic, by zone. None stands for all."""
    terminating: tuple[str | None, ...]
    """The zones in which a terminating pod still serves."""
    is_mixed: bool = False
    """Whether the service has both pods and other endpoints."""
    unprobed_hosts: frozenset[str] = frozenset()
    """All nodes whose endpoints may get traffic, unless the service is fully probed."""

    @classmethod
    def of(cls, endpoints: Sequence[Endpoint], *, opted_out: bool) -> Publication:
        """Summarise where a service's endpoints run and whether probes can test their ports.

        There must be at least one endpoint. ``opted_out`` says that the service is not to be
        probed.
        """
        port_sets = Endpoints.of(endpoints).port_sets
        partial = any(
            skips_port(ports) or len(probed_numbers(ports)) > _MOST_PORTS for ports in port_sets
        )
        if not partial and len(set().union(*map(probed_numbers, port_sets))) > _MOST_PORTS:
            partial = _has_crowded_address(endpoints)
        fully_probed = not opted_out and not partial
        return cls(
            fully_probed=fully_probed,
            unprobed_hosts=frozenset() if fully_probed else _all_hosts(endpoints),
            unprobeable=opted_out or not any(map(probed_numbers, port_sets)),
            hosts=_hosts(endpoints),
            terminating=tuple(
                {
                    zone_of(endpoint)
                    for endpoint in endpoints
                    if endpoint.terminating and endpoint.serving
                }
            ),
            is_mixed=len({not (endpoint.node and endpoint.pod) for endpoint in endpoints}) > 1,
        )


def _hosts(endpoints: Sequence[Endpoint]) -> dict[str | None, tuple[str, ...]]:
    """Return :attr:`Publication.hosts`."""
    hosts: dict[str | None, tuple[str, ...]] = {}
    complete = set[str | None]()
    for endpoint in endpoints:
        may_get_traffic = endpoint.ready or endpoint.serving
        if endpoint.zone in complete or not may_get_traffic:
            continue
        host = endpoint.node or endpoint.address
        for zone in (None, zone_of(endpoint)):
            if (known := hosts.get(zone, ())) != (host,) and len(known) <= 1:
                hosts[zone] = (*known, host)
        if len(hosts[zone_of(endpoint)]) > 1:
            complete.add(endpoint.zone)
    return hosts


def _all_hosts(endpoints: Sequence[Endpoint]) -> frozenset[str]:
    serving = [endpoint for endpoint in endpoints if endpoint.ready or endpoint.serving]
    return frozenset([endpoint.node or endpoint.address for endpoint in serving])


def _has_crowded_address(endpoints: Sequence[Endpoint]) -> bool:
    """Whether several slices together give one address more ports than are probed."""
    ports: dict[str, set[int]] = {}
    for endpoint in endpoints:
        ports.setdefault(endpoint.address, set()).update(probed_numbers(endpoint.ports))
        if len(ports[endpoint.address]) > _MOST_PORTS:
            return True
    return False


def listeners_of(
    endpoints: Sequence[Endpoint], has_verdict: Callable[[Endpoint], bool]
) -> dict[str, Listener]:
    """Return the endpoints to probe, by address.

    With publishNotReadyAddresses, a pod is ready even while it starts, fails or terminates. Such a
    pod is probed only if ``has_verdict`` says that it is marked down, because that mark must last
    until the pod answers.
    """
    listeners: dict[str, Listener] = {}
    for endpoint in endpoints:
        is_running = endpoint.serving and not endpoint.terminating
        usable = endpoint.ready and (is_running or has_verdict(endpoint))
        if usable and (ports := frozenset(probed_numbers(endpoint.ports)[:_MOST_PORTS])):
            if endpoint.address in listeners:
                ports = frozenset(sorted(ports | listeners[endpoint.address].ports)[:_MOST_PORTS])
            listeners[endpoint.address] = Listener(
                endpoint.address, zone_of(endpoint), endpoint.node, endpoint.pod, ports
            )
    return listeners


def changed_addresses(before: Endpoints, after: Endpoints) -> set[str]:
    """Return the addresses for which :func:`listeners_of` may now give another result."""
    removed, added = after.changes_since(before)
    by_verdict = [
        endpoint
        for endpoint in after
        if endpoint.ready and (endpoint.terminating or not endpoint.serving)
    ]
    return {endpoint.address for endpoint in (*removed, *added, *by_verdict)}


def zone_of(endpoint: Endpoint) -> str | None:
    """Return an endpoint's zone; None if it is missing or too long to be a label value."""
    zone = endpoint.zone
    return zone if zone and len(zone) <= _LABEL_LENGTH else None
