"""Whole agents on modelled Kubernetes clusters, in which a test makes and corrects mistakes."""

import contextlib
from random import Random

from structlog.testing import capture_logs

from clusters.model import ServiceKey
from clusters.names import derived_name
from replicator.probing.result import Result
from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.object_store import ObjectStore
from testbed.virtual.virtual_loop import VirtualClock
from testbed.world.api_server import ApiServer
from testbed.world.kubernetes import KubeProxy, family_of

GLOBAL = {"replicator.dev/global": "true"}
LISTENING = 8080
_SETTLING_SECONDS = 5


class _ApiClock(VirtualClock):
    now = property(VirtualClock.monotonic)


class MistakenClusterset(AgentHarness):
    """Clients are in fjord. Every pod listens on one port, and refuses the others."""

    def __init__(self, folder, names, capsys=None):
        super().__init__(folder, names)
        self.capsys, self._hosts = capsys, {}
        self.overrides = {name: {} for name in names}
        self.dropped = set()
        """The addresses at which probes time out."""
        self.unaffected = set()
        """The clusters whose probes still reach those addresses."""
        self.stores = {name: ObjectStore(number) for number, name in enumerate(names, 1)}
        self.apis = {name: ApiServer(self.stores[name], _ApiClock(), Random(0)) for name in names}
        self.use_api_servers(self.apis)
        probes = self.simulate_probes()
        probes.fail(lambda one: one.address in self.dropped and one.agent not in self.unaffected)
        probes.fail(lambda one: one.port != LISTENING, Result.REFUSED)
        for store in self.stores.values():
            for namespace in ("kube-system", "shop", "replicator-system"):
                store.put({"kind": "Namespace", "metadata": {"name": namespace}})

    def config(self, name):
        config = super().config(name) | {
            "source": {"kind": "kubernetes"},
            "target": {"mode": "mcs", "fallback": False},
            "probes": {"enabled": name == "fjord"},
            "lease": {"enabled": False},
        }
        for key, value in self.overrides[name].items():
            config[key] = config.get(key, {}) | value if isinstance(value, dict) else value
        return config

    def deploy(self, cluster, name="cart", pod="ready", annotations=GLOBAL, **fields):
        """Apply a Service with the slices for one pod, which is ``ready``, ``unready`` or None."""
        store, namespace = self.stores[cluster], fields.pop("namespace", "shop")
        metadata = {"namespace": namespace, "name": name}
        target, addresses = fields.pop("target", LISTENING), self.addresses(cluster, name)
        addresses = fields.pop("addresses", addresses)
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
            reference = {"kind": "Pod", "namespace": namespace, "name": f"{name}-0"}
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
                    ],
                }
            )

    def addresses(self, cluster, name):
        number = self.names.index(cluster) + 1
        subnet, host = divmod(self._hosts.setdefault(name, len(self._hosts)), 250)
        return f"10.{number}.{subnet}.{host + 1}", f"fd10:{number}:{subnet + 1}::{host + 1}"

    def connects(self, *, imported=False):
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

    async def settle(self, seconds=_SETTLING_SECONDS):
        for name in self.names:
            if name not in self.running:
                await self.start(name)
        await self.clock.sleep(seconds)

    async def configure(self, name, **overrides):
        """Replace an agent's special settings. It starts again with :meth:`settle`."""
        self.overrides[name] = overrides
        if name in self.running:
            await self.stop(name)

    async def command(self, *words, at="fjord"):
        return await self.command_at(at, *words)


@contextlib.asynccontextmanager
async def mistaken_clusterset(folder, capsys, names=("fjord", "mesa")):
    """Yield clusters with a healthy service, and cart with its only pod in mesa. No agent runs."""
    with capture_logs():  # The agents would log to the commands' standard output.
        async with MistakenClusterset(folder, names, capsys) as agents:
            for name in names:
                agents.deploy(name, "web")
            agents.deploy("fjord", pod=None)
            agents.deploy("mesa")
            yield agents
