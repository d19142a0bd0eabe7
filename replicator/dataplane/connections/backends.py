"""Finds the ways in which clients reach a service, and decides on their backends."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from clusters.model import Frontend, Port
from clusters.names import derived_name
from clusters.reading.frontends import frontends_of
from replicator.failover.controllers.own_slices import ready_addresses
from replicator.failover.controllers.router import Preview
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.routing.applicability import moves_local_clients
from replicator.failover.routing.closing import (
    Backend,
    Closing,
    Stay,
    backends_of,
    is_lost_member,
    usable_backends,
    verdicts,
)
from replicator.failover.routing.model import Output

type Decided = dict[Backend, tuple[str, Closing | Stay]]
"""The cluster of each backend, and what happens to its connections."""
_NO_PORT = Port(name="", protocol="TCP", port=None)


class Outlet(NamedTuple):
    """One output of a service, as node agents know it."""

    output: Output
    service: str
    """See :attr:`replicator.dataplane.node_agent.orders.Target.service`."""
    frontends: tuple[Frontend, ...] = ()
    """Empty if all clients dial the endpoints directly."""


def outlets(view: ServiceView, outputs: Iterable[Output]) -> Iterator[Outlet]:
    """Yield the name and the frontends of each of a service's outputs."""
    for output in outputs:
        if output is Output.GLOBAL:
            global_service = view.local.global_service
            yield Outlet(output, view.key.name, global_service.frontends if global_service else ())
        elif output is Output.IMPORT:
            name = derived_name(view.key)
            services = (manifest for manifest in view.owned if manifest["kind"] == "Service")
            derived = next(
                (manifest for manifest in services if manifest["metadata"]["name"] == name), {}
            )
            yield Outlet(output, name, frontends_of(derived))
        else:
            yield Outlet(output, f"{view.key.name}:{output}")


def decide(view: ServiceView, output: Output, preview: Preview) -> Decided:
    """Decide for each backend of an output, as far as its clients have the route.

    An endpoint without ports serves any. It has a backend without a port number while it keeps its
    connections.
    """
    result, inputs, _ = preview
    offered = offered_addresses(view, output, preview)
    usable = {backend for backend in usable_backends(inputs, result) if backend.address in offered}
    by_backend: Decided = {}
    for cluster, decided in verdicts(inputs, result, usable).items():
        part = result.clusters[cluster]
        lost = {
            endpoint.address
            for endpoint in part.endpoints
            if is_lost_member(inputs, result, cluster, endpoint)
        }
        for backend, verdict in decided.items():
            is_in_use = backend.address in offered and backend.address not in lost
            by_backend[backend] = cluster, Stay.IN_USE if is_in_use else verdict
        for endpoint in part.endpoints:
            if any(backends_of(endpoint)):
                continue
            if (endpoint.ready or endpoint.address in offered) and endpoint.address not in lost:
                by_backend[Backend(endpoint.address, _NO_PORT)] = cluster, Stay.IN_USE
            elif inputs.policy.keeps_connections:
                by_backend[Backend(endpoint.address, _NO_PORT)] = cluster, Stay.EXEMPT
    return by_backend


def offered_addresses(view: ServiceView, output: Output, preview: Preview) -> set[str]:
    """Return the addresses that an output's clients see as ready."""
    if output not in view.outputs:
        parts = preview.route.clusters.values()
        return {endpoint.address for part in parts for endpoint in part.endpoints if endpoint.ready}
    written = set[str]().union(
        *(ready_addresses(written_slice.manifest) for written_slice in view.slices_of(output))
    )
    if not moves_local_clients(view.local, output):
        written.update(endpoint.address for endpoint in view.local.endpoints if endpoint.ready)
    return written
