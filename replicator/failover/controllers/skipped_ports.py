"""Finds the ports of a service that any cluster declares as SSH or MySQL.

An endpoint has the number of the pod's port or of a node port, so it does not show this itself.
"""

from collections.abc import Iterable
from itertools import groupby

from clusters.model import ExportedService
from clusters.properties import SKIPPED_PORTS
from clusters.reading.objects import read_ports
from clusters.skipped_ports import skipped_names
from replicator.failover.controllers.service_view import ServiceView


def declared_as_skipped(view: ServiceView, remote: Iterable[ExportedService]) -> frozenset[str]:
    """Return the names of these ports, from the local objects and the ``remote`` exports."""
    names = skipped_names(view.local.ports)
    specs = [
        dict(export.properties) for export in (*remote, view.local.routed) if export is not None
    ]
    if view.imported is not None:
        specs.append(view.imported.spec)
    # Most clusters declare the same ports.
    for ports, _ in groupby(spec.get("ports") or None for spec in specs):
        names |= skipped_names(read_ports(ports, "", []) or ())
    for spec in specs:
        if isinstance(listed := spec.get(SKIPPED_PORTS.name), list):
            names.update(name for name in listed if isinstance(name, str))
    return frozenset(names)
