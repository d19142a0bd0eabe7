"""Finds the Services that kube-proxy implements for a route, and decides on their backends."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from clusters.model import Frontend
from clusters.names import derived_name
from clusters.reading.frontends import frontends_of
from replicator.controllers.own_slices import ready_addresses
from replicator.controllers.router import Preview
from replicator.controllers.service_view import ServiceView
from replicator.routing.applicability import moves_local_clients
from replicator.routing.closing import Backend, Closing, Stay, usable_backends, verdicts
from replicator.routing.model import Output

Decided = dict[Backend, tuple[str, Closing | Stay]]
"""The cluster of each backend, and what happens to its connections."""


class Proxied(NamedTuple):
    """An output that kube-proxy implements."""

    output: Output
    service: str
    """The name of the global or the derived Service."""
    frontends: tuple[Frontend, ...]


def proxied(view: ServiceView) -> Iterator[Proxied]:
    """Yield the outputs of a service whose connections node agents can see."""
    if Output.GLOBAL in view.outputs and view.local.joined and view.local.joined.frontends:
        yield Proxied(Output.GLOBAL, view.key.name, view.local.joined.frontends)
    for manifest in view.owned if Output.IMPORT in view.outputs else ():
        name = manifest["metadata"]["name"]
        derived = manifest["kind"] == "Service" and name == derived_name(view.key)
        if derived and (frontends := frontends_of(manifest)):
            yield Proxied(Output.IMPORT, name, frontends)


def decide(view: ServiceView, output: Output, preview: Preview) -> Decided:
    """Decide for each backend of an output, as far as its route is written."""
    result, inputs, _ = preview
    written = set[str]().union(*(ready_addresses(s.manifest) for s in view.slices_of(output)))
    if not moves_local_clients(view.local, output):
        written.update(one.address for one in view.local.endpoints if one.ready)
    usable = {one for one in usable_backends(inputs, result) if one.address in written}
    found: Decided = {}
    for cluster, decided in verdicts(inputs, result, usable).items():
        for backend, verdict in decided.items():
            found[backend] = cluster, Stay.IN_USE if backend.address in written else verdict
    return found
