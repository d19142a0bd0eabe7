"""A global Service in several clusters, with the slices that Kubernetes would write."""

from collections.abc import Mapping
from itertools import count

from testbed.cilium.api_server import path_of
from testbed.cilium.cluster import Cluster
from testbed.cilium.traffic import TCP
from testbed.kube.api import Object
from testbed.waiting import wait_for

_PORTS = count(8000, 10)
_SLICES = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices"


class Service:
    """Its clients are in one cluster. Each cluster has another ``targetPort``."""

    def __init__(
        self,
        clients: Cluster,
        pods: Mapping[Cluster, str],
        *,
        udp: bool = False,
        has_backend: bool = False,
        **annotations: str,
    ) -> None:
        """``pods`` has one letter for each ready pod."""
        self._first_port = next(_PORTS)
        self.name = f"cart-{self._first_port}"
        self.ports = [("web", 80, "TCP"), *([("dns", 53, "UDP")] if udp else [])]
        self._clients = clients
        self._backend = f"{self.name}-local" if has_backend else None
        self._annotations = annotations
        self._objects: dict[tuple[Cluster, str], None] = {}
        for cluster in dict.fromkeys((clients, *pods)):
            self.declare(cluster)
            self.serve(cluster, pods.get(cluster, ""))
        created = clients.api.call("GET", f"/api/v1/namespaces/shop/services/{self.name}")
        self.tcp = created["spec"]["clusterIP"], 80
        self.udp = created["spec"]["clusterIP"], 53

    def target_port(self, cluster: Cluster) -> int:
        return self._first_port + cluster.node.number

    def _apply(self, cluster: Cluster, manifest: Object) -> None:
        self._objects[cluster, path_of(manifest)] = None
        cluster.api.apply(manifest)

    def declare(self, cluster: Cluster) -> None:
        ports = [
            {"name": name, "port": port, "protocol": protocol}
            | {"targetPort": self.target_port(cluster)}
            for name, port, protocol in self.ports
        ]
        spec = {"ports": ports, "selector": {"app": "server"}}
        annotations = {"global": "true", **self._annotations}
        if self._backend and cluster is self._clients:
            self._apply(cluster, _service(self._backend, spec, {}))
            annotations["backend"] = self._backend
            spec = {"ports": ports}
        self._apply(cluster, _service(self.name, spec, annotations))

    def serve(
        self,
        cluster: Cluster,
        ready: str,
        *,
        unready: str = "",
        of: str = "",
        host: Cluster | None = None,
    ) -> None:
        """Write the slice of the Service, of its backend, or ``of`` another one.

        The servers run in ``host``, by default in the same cluster.
        """
        host = host or cluster
        service = of or (cluster is self._clients and self._backend) or self.name
        port = self.target_port(host)
        endpoints = []
        for name in ready + unready:
            host.pods[name].listen(port)
            endpoints.append(
                {
                    "addresses": [host.pods[name].address],
                    "nodeName": cluster.name,
                    "targetRef": {"kind": "Pod", "namespace": "shop", "name": name},
                    "conditions": {"ready": name in ready, "serving": name in ready},
                }
            )
        labels = {
            "kubernetes.io/service-name": service,
            "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
        }
        manifest = {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": f"{service}-pods", "namespace": "shop", "labels": labels},
            "addressType": "IPv4",
            "endpoints": endpoints,
            "ports": [
                {"name": name, "port": port, "protocol": protocol}
                for name, _, protocol in self.ports
            ],
        }
        self._apply(cluster, manifest)

    def serving_addresses(self) -> set[str]:
        """Return the addresses that the clients' slices list as serving, fallbacks included."""
        return {
            endpoint["addresses"][0]
            for manifest in self._slices()
            for endpoint in manifest.get("endpoints") or ()
            if endpoint["conditions"].get("serving")
        }

    def formats(self) -> set[str | None]:
        """Return the formats of the clients' slices."""
        annotations = (one["metadata"].get("annotations", {}) for one in self._slices())
        return {found.get("replicator.dev/format") for found in annotations}

    def _slices(self) -> list[Object]:
        path = f"{_SLICES}?labelSelector=kubernetes.io/service-name={self.name}"
        return list(self._clients.api.call("GET", path)["items"])

    def reaches(self) -> set[str]:
        """Return the pods or errors that new TCP connections get."""
        return self._clients.pods["client"].reaches(self.tcp, TCP, (0,) * 30)

    def wait_for(self, *labels: str, seconds: float = 200) -> None:
        """Wait until new connections reach exactly these pods."""
        wait_for(lambda: self.reaches() == set(labels), f"{self.name} to reach {labels}", seconds)

    def remove(self) -> None:
        for cluster, path in self._objects:
            cluster.api.call("DELETE", path)


def _service(name: str, spec: Object, annotations: Mapping[str, str]) -> Object:
    prefixed = {
        f"replicator.dev/{key.replace('_', '-')}": value for key, value in annotations.items()
    }
    metadata = {"name": name, "namespace": "shop", "annotations": prefixed}
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}
