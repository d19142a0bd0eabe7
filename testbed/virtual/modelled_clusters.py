"""Clusters with a modelled API server each, and one pod for each service."""

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

from clusters.model import ServiceKey
from clusters.names import derived_name
from replicator.failover.probing.result import Result
from testbed.virtual.object_store import ObjectStore
from testbed.virtual.probe_dialer import ProbeDialer
from testbed.virtual.virtual_loop import VirtualClock
from testbed.world.api_server import ApiServer
from testbed.world.kubernetes import KubeProxy, family_of

GLOBAL = {"replicator.dev/global": "true"}
LISTENING = 8080


class _ApiClock(VirtualClock):
    now = property(VirtualClock.monotonic)


class ModelledClusters:
    """Clients are in fjord. Every pod listens on one port, and refuses the others."""

    def __init__(self, names: Sequence[str], probes: ProbeDialer) -> None:
        self._names = names
        self._hosts: dict[str, int] = {}
        self.dropped: set[str] = set()
        """The addresses at which probes time out."""
        self.unaffected: set[str] = set()
        """The clusters whose probes still reach those addresses."""
        self.stores = {name: ObjectStore(number) for number, name in enumerate(names, 1)}
        self.apis = {name: ApiServer(self.stores[name], _ApiClock(), Random(0)) for name in names}
        probes.fail(lambda one: one.address in self.dropped and one.agent not in self.unaffected)
        probes.fail(lambda one: one.port != LISTENING, Result.REFUSED)
        for store in self.stores.values():
            for namespace in ("kube-system", "shop", "replicator-system"):
                store.put({"kind": "Namespace", "metadata": {"name": namespace}})

    def settings(self, cluster: str) -> dict[str, Any]:
        """Return the settings that connect an agent to its cluster."""
        return {
            "source": {"kind": "kubernetes"},
            "target": {"mode": "mcs", "fallback": False},
            "probes": {"enabled": cluster == "fjord"},
            "lease": {"enabled": False},
        }

    def deploy(
        self,
        cluster: str,
        name: str,
        *,
        pod: str | None = "ready",
        annotations: Mapping[str, str] = GLOBAL,
        **fields: Any,
    ) -> None:
        """Apply a Service with the slices for one pod, which is ``ready``, ``unready`` or None.

        ``fields`` go into the Service's spec, except ``namespace``, the pod's ``addresses``,
        ``pod_name`` and ``node``, the ``target`` port, ``ports`` such as ``["http/TCP"]``, and
        ``export`` for a ServiceExport.
        """
        store, namespace = self.stores[cluster], fields.pop("namespace", "shop")
        metadata = {"namespace": namespace, "name": name}
        target, addresses = fields.pop("target", LISTENING), self.addresses(cluster, name)
        addresses = fields.pop("addresses", addresses)
        pod_name = fields.pop("pod_name", f"{name}-0")
        placement = {"nodeName": fields.pop("node")} if "node" in fields else {}
        if fields.pop("export", False):
            store.put({"kind": "ServiceExport", "metadata": metadata})
        ports = [
            {"name": text.split("/")[0], "protocol": text.split("/")[1], "port": number}
            for number, text in enumerate(fields.pop("ports", ["http/TCP"]), 80)
        ]
        spec = {"selector": {"app": name}, "ports": ports, "ipFamilies": ["IPv4"]} | fields
        store.put(
            {"kind": "Service", "metadata": metadata | {"annotations": annotations}, "spec": spec}
        )
        for address in addresses:
            family = family_of(address)
            slice_name = f"{name}-{family.lower()}"
            store.remove("EndpointSlice", namespace, slice_name)
            if not pod or family not in spec["ipFamilies"]:
                continue
            conditions = {"ready": pod == "ready", "serving": pod == "ready", "terminating": False}
            reference = {"kind": "Pod", "namespace": namespace, "name": pod_name}
            labels = {"kubernetes.io/service-name": name}
            if spec["selector"]:
                labels["endpointslice.kubernetes.io/managed-by"] = "endpointslice-controller.k8s.io"
            store.put(
                {
                    "kind": "EndpointSlice",
                    "metadata": metadata | {"name": slice_name, "labels": labels},
                    "addressType": family,
                    "ports": [port | {"port": target} for port in ports],
                    "endpoints": [
                        {"addresses": [address], "conditions": conditions, "targetRef": reference}
                        | placement
                    ],
                }
            )

    def addresses(self, cluster: str, name: str) -> tuple[str, str]:
        """Return the default IPv4 and IPv6 address of a service's pod."""
        number = self._names.index(cluster) + 1
        subnet, host = divmod(self._hosts.setdefault(name, len(self._hosts)), 250)
        return f"10.{number}.{subnet}.{host + 1}", f"fd10:{number}:{subnet + 1}::{host + 1}"

    def connects(self, *, imported: bool = False) -> bool:
        """Whether kube-proxy in fjord leads each port and family of cart to a listening pod."""
        name = derived_name(ServiceKey("shop", "cart")) if imported else "cart"
        service, proxy = (
            self.stores["fjord"].get("Service", "shop", name),
            KubeProxy(self.stores["fjord"]),
        )
        if service is None:
            return False
        node = "client" if service["spec"].get("internalTrafficPolicy") == "Local" else None
        return all(
            {number for _, number in proxy.backends(name, family, port["name"], node)}
            == {LISTENING}
            for family in service["spec"]["ipFamilies"]
            for port in service["spec"]["ports"]
        )
