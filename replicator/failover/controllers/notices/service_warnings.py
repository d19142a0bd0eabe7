"""Warnings about endpoints that a service cannot use."""

from collections.abc import Callable, Iterator, Sequence
from itertools import islice

from clusters.model import ADDRESS_OF, Manifest, Remark
from clusters.multicluster.service_import import is_unmanaged
from clusters.reading.combining import port_sets
from replicator.failover.controllers.service_view import ServiceView, matching_ports
from replicator.failover.routing.model import Output

_NAMED = 5

FOREIGN_IMPORT = Remark(
    "ImportOfAnotherController",
    "Another controller manages this ServiceImport, so Replicator neither routes its clients nor "
    "writes the conditions of its ServiceExport. Leave it in place while that controller runs. "
    "To hand it over, see docs/guides/migrate.md.",
)
UNMANAGED_IMPORT = Remark(
    "ImportNotManaged",
    "This ServiceImport serves no clients, because no controller manages it, and it keeps "
    "Replicator from creating its own. Delete it and remove it from your manifests. Put its policy "
    "annotations on the Service of that name instead, or on a new Service without a selector.",
)


def foreign_import_warning(manifest: Manifest) -> Remark:
    """Return the warning about a ServiceImport that the agent did not create."""
    return UNMANAGED_IMPORT if is_unmanaged(manifest) else FOREIGN_IMPORT


def service_warnings(view: ServiceView) -> Iterator[Remark]:
    """Return the warnings that concern the local Service object."""
    local = view.local
    if local.global_service is not None:
        yield from local.global_service.remarks
    if local.global_service is not None and Output.GLOBAL in view.outputs:
        unused_ports = []
        sources = dict(view.remote)
        if local.global_service.backend is not None:
            sources[f"backend {local.global_service.backend}"] = local.endpoints
        for source in sorted(sources):
            ports = {port for ports in port_sets(sources[source]) for port in ports or ()}
            ports.difference_update(matching_ports(local.global_service, tuple(ports)) or ())
            unused_ports += sorted({f"{port.name or '(unnamed)'} of {source}" for port in ports})
        if unused_ports:
            message = f"Ports that this Service does not have are not used: {_some(unused_ports)}."
            message += " Use the same port names in every cluster."
            yield Remark("PortsLeftOut", message, topic="ports")
    rejected = [
        f"{skipped.address} ({skipped.reason})" for skipped in local.skipped if skipped.address
    ]
    if rejected and local.export is not None:
        yield Remark(
            "AddressesRejected",
            f"Other clusters cannot fail over to these local addresses: {_some(rejected)}. "
            "Loopback, link-local, metadata and other special-purpose addresses are not exported.",
            topic="addresses",
        )


def import_warnings(view: ServiceView) -> Iterator[Remark]:
    """Return the warnings that concern the ServiceImport."""
    imported = view.imported
    if imported and not imported.headless and imported.spec.get("internalTrafficPolicy") == "Local":
        yield Remark(
            "RemoteEndpointsExcluded",
            "The clusterset IP reaches only the pods on the client's node: internalTrafficPolicy "
            "Local excludes those of other clusters. Set it to Cluster on the exported Services.",
        )


def address_warnings(view: ServiceView, hidden: Sequence[str]) -> Iterator[Remark]:
    """Return the warnings about remote addresses; call after the service has been routed."""
    if view.overlaps:
        overlaps = sorted(view.overlaps.items())
        descriptions = [
            f"{address} of {cluster} is pod {pod}" for address, (cluster, pod) in overlaps
        ]
        yield Remark(
            "OverlappingAddresses",
            f"Remote addresses overlap with local pods and are not used: {_some(descriptions)}. "
            + _overlap_cure(view),
            topic="addresses",
        )
    if hidden:
        yield Remark(
            "RemoteAddressesRejected",
            f"These remote addresses are not allowed and are not used: {_some(hidden)}. If they "
            "are pod addresses, list all pod CIDRs of that cluster in the `networks` setting.",
            topic="addresses",
        )


def pod_cidr_warnings(view: ServiceView, inside: Callable[[str], bool] | None) -> Iterator[Remark]:
    """Warn about remote addresses that are ``inside`` a local Node's pod CIDR.

    They are still used, because some CNIs ignore ``podCIDR``.
    """
    if inside is None:
        return
    addresses = [
        f"{address} of {cluster}"
        for cluster in sorted(view.remote)
        for address in islice(filter(inside, map(ADDRESS_OF, view.remote[cluster])), _NAMED + 1)
    ]
    if addresses:
        yield Remark(
            "RemoteAddressesInPodCIDR",
            "Remote addresses lie in the podCIDR of a local Node and are not probed: "
            f"{_some(addresses)}. Connections to them may stay in this cluster. "
            f"{_overlap_cure(view)}",
            topic="addresses",
        )


def _overlap_cure(view: ServiceView) -> str:
    service = view.local.global_service
    imported = view.imported
    if (service and service.headless) or (imported and imported.headless):
        return "Use distinct pod CIDRs: a headless Service needs routes between the pods."
    return (
        "Set source.advertise to nodes in the remote clusters if they export no headless Service, "
        "or use distinct pod CIDRs."
    )


def _some(items: Sequence[str]) -> str:
    return ", ".join(items[:_NAMED]) + (" and more" if len(items) > _NAMED else "")
