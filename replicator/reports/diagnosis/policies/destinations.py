"""Reads where the clients of each imported service port connect, from the EndpointSlices."""

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from clusters.addresses import numeric_key
from clusters.model import MANAGED_BY
from clusters.names import (
    ANNOTATION_LAST_VALID,
    ANNOTATION_OMITTED,
    LABEL_MANAGED_BY,
    LABEL_PROXIED,
    LABEL_SERVICE,
    LABEL_SOURCE_CLUSTER,
)
from clusters.policy import BACKEND, FAILOVER, GLOBAL_DEFAULT, read_policy, recorded_policy
from replicator.formats import Json
from replicator.reports.diagnosis.policies.pods import Pod
from replicator.reports.diagnosis.policies.rules import ALL_PORTS, NODE_PORTS, Address, Port

_VERSIONS = {"IPv4": 4, "IPv6": 6}


class Slice(NamedTuple):
    """The parts of an EndpointSlice that the NetworkPolicy check needs."""

    service: str
    cluster: str
    """The source cluster of a slice that the agent wrote, and empty for any other slice."""
    of_import: bool
    version: int
    ports: tuple[tuple[str, str, int], ...]
    """The name, protocol and number of each port."""
    addresses: dict[Address, bool]
    """Whether each address is ready. Standby endpoints are not."""
    last_valid: str
    """The values that the agent uses in place of invalid annotations."""


class Service(NamedTuple):
    """The parts of a Service or ServiceImport that the NetworkPolicy check needs."""

    annotations: Mapping[str, str] = {}
    selector: Mapping[str, str] = {}
    target_ports: Mapping[str, int | str] = {}
    """By the name of the Service's port."""


class Local(NamedTuple):
    """A Service endpoint in this cluster, as a destination for the NetworkPolicy check.

    ``address`` is None for a pod that does not exist yet. ``pod`` is None for an address that
    belongs to no pod on the pod network.
    """

    pod: Pod | None
    address: Address | None
    port: Port


class Remote(NamedTuple):
    """An endpoint in another cluster: a pod's address and port, or a node's and a node port."""

    cluster: str
    address: Address
    port: Port
    in_use: bool


@dataclass(frozen=True, slots=True, eq=False)
class ServicePort:
    """The endpoints of one port of a service, in one IP family."""

    service: str
    version: int
    local: list[Local] = field(default_factory=list)
    remote: list[Remote] = field(default_factory=list)


def slice_of(manifest: Json) -> Slice | None:
    """Parse an EndpointSlice; None if it has no service or IPs, or another importer wrote it."""
    metadata = manifest["metadata"]
    labels = metadata.get("labels") or {}
    name = labels.get(LABEL_SERVICE) or labels.get(LABEL_PROXIED)
    cluster = labels.get(LABEL_SOURCE_CLUSTER, "")
    version = _VERSIONS.get(manifest["addressType"])
    if not name or not version or (cluster and labels.get(LABEL_MANAGED_BY) != MANAGED_BY):
        return None
    entries = manifest.get("endpoints") or []
    annotations = metadata.get("annotations") or {}
    if omitted := cluster and annotations.get(ANNOTATION_OMITTED):
        entries = [*json.loads(omitted), *entries]
    addresses = {
        numeric_key(address): (entry.get("conditions") or {}).get("ready") is not False
        for entry in entries
        for address in entry["addresses"]
    }
    ports = tuple(
        (port.get("name") or "", port.get("protocol") or "TCP", port.get("port") or ALL_PORTS)
        for port in manifest.get("ports") or [{}]
    )
    service = f"{metadata['namespace']}/{name}"
    last_valid = annotations.get(ANNOTATION_LAST_VALID, "")
    return Slice(service, cluster, LABEL_SERVICE in labels, version, ports, addresses, last_valid)


def service_of(manifest: Json) -> tuple[str, Service]:
    """Parse a Service or a ServiceImport, and return it with its ``NAMESPACE/NAME``."""
    metadata = manifest["metadata"]
    spec = manifest.get("spec") or {}
    targets = {
        port.get("name") or "": port.get("targetPort") or port["port"]
        for port in spec.get("ports") or ()
    }
    service = Service(metadata.get("annotations") or {}, spec.get("selector") or {}, targets)
    return f"{metadata['namespace']}/{metadata['name']}", service


class Destinations:
    """Finds the local and remote endpoints of each service port that has remote ones."""

    def __init__(
        self,
        here: str,
        pods: Sequence[Pod],
        services: Mapping[str, Service],
        imports: Mapping[str, Service],
    ) -> None:
        self._here = here
        self._services = services
        self._imports = imports
        self._pods = {address: pod for pod in pods for address in pod.addresses}

    def ports(self, slices: Iterable[Slice]) -> Iterator[ServicePort]:
        """Yield each service port that has remote endpoints, with its local and remote endpoints.

        A service has no local pod if its pods have just failed, or run only elsewhere. A stand-in
        pod is then assumed, because the policies that would admit it show who the service's clients
        are.
        """
        by_service = defaultdict[str, list[Slice]](list)
        for endpoint_slice in slices:
            by_service[endpoint_slice.service].append(endpoint_slice)
        for service, service_slices in by_service.items():
            ports: dict[tuple[str, str, int], ServicePort] = {}
            for endpoint_slice in service_slices:
                if self._is_local(endpoint_slice) or not self._may_be_used(endpoint_slice):
                    continue
                for name, protocol, number in endpoint_slice.ports:
                    port = ports.setdefault(
                        (name, protocol, endpoint_slice.version),
                        ServicePort(service, endpoint_slice.version),
                    )
                    to = Port(protocol, number)
                    port.remote.extend(
                        Remote(endpoint_slice.cluster, address, to, ready)
                        for address, ready in endpoint_slice.addresses.items()
                    )
            for (name, protocol, _), port in ports.items():
                if port.remote:
                    port.local.extend(self._local(port, name, protocol, service_slices))
                    port.local.extend([] if port.local else self._expected(port, name, protocol))
                    yield port

    def servers(self, exported: Iterable[str], slices: Iterable[Slice]) -> Iterator[ServicePort]:
        """Yield each port of the ``exported`` services, with its local endpoints."""
        by_service = defaultdict[str, list[Slice]](list)
        for endpoint_slice in filter(self._is_local, slices):
            by_service[endpoint_slice.service].append(endpoint_slice)
        for service in exported:
            service_slices = by_service[self._backend(service)]
            keys = {
                (*entry[:2], endpoint_slice.version)
                for endpoint_slice in service_slices
                for entry in endpoint_slice.ports
            }
            for name, protocol, version in sorted(keys):
                port = ServicePort(service, version)
                port.local.extend(self._local(port, name, protocol, service_slices))
                yield port

    def selector(self, service: str) -> Mapping[str, str]:
        """Return the labels by which a Service or its backend selects pods."""
        return self._services.get(self._backend(service), Service()).selector

    def _backend(self, key: str) -> str:
        """Return the Service that selects a service's pods, which is usually itself."""
        service = self._services.get(key, Service())
        backend = f"{key.partition('/')[0]}/{service.annotations.get(BACKEND)}"
        return backend if backend in self._services and not service.selector else key

    def _is_local(self, endpoint_slice: Slice) -> bool:
        return endpoint_slice.cluster in {"", self._here}

    def _may_be_used(self, endpoint_slice: Slice) -> bool:
        """Whether the service's failover list permits the cluster of a remote slice."""
        if FAILOVER in endpoint_slice.last_valid and (
            last := recorded_policy(endpoint_slice.last_valid, GLOBAL_DEFAULT)
        ):
            return last.failover.permits(endpoint_slice.cluster)
        owner = (self._imports if endpoint_slice.of_import else self._services).get(
            endpoint_slice.service
        )
        if owner is None or FAILOVER not in owner.annotations:
            return True
        return read_policy(owner.annotations, GLOBAL_DEFAULT)[0].failover.permits(
            endpoint_slice.cluster
        )

    def _local(
        self, port: ServicePort, name: str, protocol: str, slices: list[Slice]
    ) -> Iterator[Local]:
        numbers = (
            (endpoint_slice, number)
            for endpoint_slice in slices
            if self._is_local(endpoint_slice) and endpoint_slice.version == port.version
            for *key, number in endpoint_slice.ports
            if key == [name, protocol]
        )
        for endpoint_slice, number in numbers:
            for address in endpoint_slice.addresses:
                pod = self._pods.get(address)
                named = pod.ports if pod else ()
                names = frozenset(entry[0] for entry in named if entry[1:] == (protocol, number))
                yield Local(pod, address, Port(protocol, number, names))

    def _expected(self, port: ServicePort, name: str, protocol: str) -> list[Local]:
        """Return stand-in local endpoints for a Service without pods, labelled by its selector.

        Each has a copy that also matches the labels and ports which the Service does not reveal.
        """
        namespace = port.service.partition("/")[0]
        key = self._backend(port.service)
        service = self._services.get(key) or self._imports.get(key) or Service()
        target = service.target_ports.get(name, name)
        numbers = {target} if isinstance(target, int) else set()
        if not numbers or not service.selector:  # Only a selector gives targetPort a meaning.
            numbers.update(endpoint.port.number for endpoint in port.remote)
        names = frozenset([target if isinstance(target, str) else name])
        pod = Pod(namespace, "", service.selector)
        unsure = replace(pod, extends=pod)
        expected = []
        any_name = isinstance(target, int) or not service.selector
        for number in sorted(numbers):
            any_number = number != target and number in NODE_PORTS
            expected.append(Local(pod, None, Port(protocol, number, names)))
            expected.append(
                Local(unsure, None, Port(protocol, number, names, any_name, any_number))
            )
        return expected
