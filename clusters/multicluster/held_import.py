"""Fits the known exports to a ServiceImport that must not change. No I/O.

While an exporter's state is unknown, the import keeps its type and ports. The other clusters may
renumber or rename a port in that time, and their endpoints must go on serving the import's port.
An export that had lost a port conflict stays out, so a new agent routes as its predecessor did.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from clusters.model import Manifest, Port
from clusters.multicluster.merge import Merged, same_port
from clusters.multicluster.offer import HEADLESS
from clusters.names import exporters_since, source_cluster_of
from clusters.reading.objects import read_ports
from clusters.runtime.json_values import mapping
from clusters.slices.observed import recorded_ports


def as_written(merged: Merged, observed: Manifest, slices: Sequence[Manifest]) -> Merged:
    """Return ``merged`` with the type and ports of the existing import, which has ``slices``."""
    spec = mapping(observed.get("spec"))
    ports = read_ports(spec.get("ports") or None, "", []) or ()
    served = {
        (source_cluster_of(manifest), port.name)
        for manifest in slices
        for port in recorded_ports(manifest, []) or ()
    }
    # The ports of the first export win whatever the unknown exports declare.
    first = merged.offers.get(next(iter(exporters_since(observed)), ""))
    winners = () if first is None else first.ports
    stand_ins = {
        cluster: {
            new.name: old.name
            for old, new in _successors(ports, offer.ports)
            if (cluster, old.name) in served or any(same_port(new, winner) for winner in winners)
        }
        for cluster, offer in merged.offers.items()
    }
    decider = replace(merged.decider, headless=spec.get("type") == HEADLESS)
    return replace(merged, decider=decider, ports=ports, stand_ins=stand_ins)


def _successors(written: Sequence[Port], offered: Sequence[Port]) -> Iterator[tuple[Port, Port]]:
    """Pair each written port with the offered port that has its name, or else its number."""
    taken = {port.name for port in written}
    by_name = {(port.name, port.protocol): port for port in offered}
    by_number = {(port.port, port.protocol): port for port in offered if port.name not in taken}
    for old in written:
        if new := by_name.get((old.name, old.protocol)) or by_number.get((old.port, old.protocol)):
            yield old, new
