"""Runs real controllers and replicas in virtual time over a fake API server."""

import asyncio
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import yaml

from clusters.base import ClusterHealth
from clusters.companion_marks import node_companion_name
from clusters.kubernetes.api_errors import write_error_of
from clusters.model import ServiceKey
from clusters.reading.catalog import ServiceCatalog
from clusters.reading.unmanaged import UnmanagedSlices
from replicator.agent.local_cluster import LocalCluster
from replicator.config import parse_config
from replicator.failover.controllers.own_slices import OwnSlices
from replicator.failover.controllers.remote_view import RemoteView
from replicator.gossip.origins.decisions import Subject
from replicator.metrics import Metrics
from replicator.reports.views.drains import DrainViews
from testbed.virtual.object_store import ObjectStore
from testbed.virtual.write_rules import WriteRejectedError
from tests.support.clock import FakeClock
from tests.support.decisions import submit_decision
from tests.support.memory_config_map import MemoryConfigMap
from tests.support.replica_mesh import CART, ReplicaMesh

COMPANION = node_companion_name("cart")
HTTP = {"name": "http", "port": 80, "targetPort": 8080, "protocol": "TCP"}
CONDITIONS = {
    "ready": {"ready": True, "serving": True, "terminating": False},
    "unready": {"ready": False, "serving": False, "terminating": False},
    "draining": {"ready": False, "serving": True, "terminating": True},
}
_STEP = 0.25


def node(name, *addresses, kind="InternalIP", override=None, zone=None, cidr=None):
    return {
        "metadata": {
            "name": name,
            "annotations": {} if override is None else {"replicator.dev/address": override},
            "labels": {"topology.kubernetes.io/zone": zone} if zone else {},
        },
        "spec": {"podCIDR": cidr},
        "status": {"addresses": [{"type": kind, "address": one} for one in addresses]},
    }


class _Unmanaged(UnmanagedSlices):
    __call__ = UnmanagedSlices.of  # A catalog has this attribute, and a cluster this method.


class FakeApiServer(ServiceCatalog):
    """Shows an object store to one agent, and writes the slices of Services with selectors."""

    def __init__(self, config, store):
        source = config.source
        super().__init__(
            cluster=config.cluster,
            export=source.export,
            namespaces=source.namespaces,
            multicluster=True,
        )
        self.store, self.events, self.writes = store, [], []
        store.watchers[:] = [self._notify]
        self.nodes, self.running, self.unmanaged = {}, {}, _Unmanaged()
        self.labels, self.messages = {}, []
        """The labels of pods besides ``app: cart``, by address; the texts of the Events."""
        self.refuse = lambda _: None
        self.controller_runs = True
        self._sinks = (lambda _: None,) * 2

    health = staticmethod(ClusterHealth)

    async def wait_synced(self):
        pass

    async def api_resources(self, _api_version):
        return frozenset()

    async def daemon_sets(self, _name):
        return []

    def observe(self, observer):
        self.observer = observer
        for manifest in self.objects.values():
            self.upsert(manifest, force=True)
        observer.nodes_listed(self.nodes.values())

    async def run(self, local, owned, _usable):
        self._sinks = local, owned

    @property
    def objects(self):
        return {(one["kind"], one["metadata"]["name"]): one for one in self.store.everything()}

    def _notify(self, event, manifest):
        touched = self.delete(manifest) if event == "DELETED" else self.upsert(manifest)
        for sink, keys in zip(self._sinks, touched, strict=False):
            for key in sorted(keys):
                sink(key)

    def put(self, manifest):
        self.store.put(manifest)

    def remove(self, name, kind="Service"):
        self.store.remove(kind, "shop", name)

    def put_node(self, manifest):
        self.nodes[manifest["metadata"]["name"]] = manifest
        self.observer.node_changed(manifest, deleted=False)

    def service(self, name="cart", spec=(), metadata=(), **annotations):
        values = {"global": "true"} | annotations
        marks = {f"replicator.dev/{k.replace('_', '-')}": v for k, v in values.items() if v}
        spec = {"selector": {"app": "cart"}, "ports": [HTTP], "ipFamilies": ["IPv4"], **dict(spec)}
        spec["ipFamilyPolicy"] = "RequireDualStack" if spec["ipFamilies"][1:] else "SingleStack"
        metadata = {"namespace": "shop", "name": name, "annotations": marks, **dict(metadata)}
        self.put({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})

    def get(self, name):
        return self.store.get("Service", "shop", name)

    def node_ports(self):
        return {one["name"]: one["nodePort"] for one in self.get(COMPANION)["spec"]["ports"]}

    async def apply(self, change):
        manifest = change.manifest
        if change.kind == "Event":
            self.events.append(manifest["reason"])
            self.messages.append(manifest.get("message") or manifest["note"])
            return
        if error := self.refuse(change):
            raise error
        if change.kind == "Service":
            self.writes.append((change.op.value, change.name))
        try:
            self.store.apply(change)
        except WriteRejectedError as rejection:
            error = write_error_of(change, rejection.status)
            if error.code != "node_port_unavailable":
                raise  # The agent planned an invalid write.
            raise error from rejection

    def write_slices(self):
        """Act as the EndpointSlice controller for the pods in ``running``."""
        for (kind, name), one in list(self.objects.items()):
            if kind == "EndpointSlice" and name[-5:-1] == "-k8s":
                owner = self.get(name[:-5])
                if not owner or one["addressType"] not in owner["spec"].get("ipFamilies", ["IPv4"]):
                    self.remove(name, kind)
            if kind != "Service" or not one["spec"].get("selector"):
                continue
            for family in one["spec"].get("ipFamilies") or ["IPv4"]:
                self.put(self._slice(one, family))

    def _slice(self, service, family):
        name, spec = service["metadata"]["name"], service["spec"]
        labels = service["metadata"].get("labels", {}) | {"kubernetes.io/service-name": name}
        ports = [port | {"port": port["targetPort"]} for port in spec["ports"]]
        forced = {"ready": True} if spec.get("publishNotReadyAddresses") else {}
        endpoints = [
            {"addresses": [address], "nodeName": host, "conditions": CONDITIONS[state] | forced}
            for address, (host, state) in self.running.items()
            if spec["selector"].items() <= {"app": "cart", **self.labels.get(address, {})}.items()
            and (":" in address) == (family == "IPv6")
        ]
        metadata = {"namespace": "shop", "name": f"{name}-k8s{family[-1]}", "labels": labels}
        body = {"addressType": family, "ports": ports, "endpoints": endpoints}
        return {"kind": "EndpointSlice", "metadata": metadata, **body}


class CompanionCluster:
    """One cluster. Its Nodes are n1 and n2, and it has a ready pod on n1."""

    def __init__(self, harness, name, number):
        self.harness, self.name, self.tasks, self.api = harness, name, [], None
        self.store, self.first_pod = MemoryConfigMap("ports"), f"10.{number}.0.1"
        self.addresses = [f"172.18.{number}.{n}" for n in (1, 2)]

    @property
    def node(self):
        return self.harness.mesh[self.name]

    def start(self, mode="mcs", *, restored=True, **source):
        """Start an agent, in place of the running one."""
        self.stop()
        settings = {"clusterset": "test", "cluster": self.name, "source": source}
        text = yaml.safe_dump(settings | {"target": {"mode": mode}}).encode()
        config, former = parse_config(text, Path("agent.yaml"), {}), self.api
        self.api = api = FakeApiServer(config, former.store if former else ObjectStore())
        if former is None:
            api.nodes = {f"n{n}": node(f"n{n}", a) for n, a in enumerate(self.addresses, 1)}
            api.running = {self.first_pod: ("n1", "ready")}
        else:
            for name in ("nodes", "running", "labels", "refuse", "controller_runs"):
                setattr(api, name, getattr(former, name))
        if config.source.advertise == "pods":
            api.nodes = {} if former is None else api.nodes
        replica, clock = self.node.replica, self.harness.clock
        peers = [name for name in self.harness.sites if name != self.name]
        self.restored, slices = restored, OwnSlices(config.allowed)
        # The replica outlives each agent here, so it must follow the new agent's slices.
        replica.decisions.written = partial(slices.remote_services, self.name)
        self.local = LocalCluster(
            config=config,
            clusters=(api, None if mode == "none" else api),
            replica=replica,
            remote_view=RemoteView(replica, peers, clock.monotonic),
            clock=clock,
            metrics=Metrics(self.name, peers),
            changed=lambda: None,
            leadership=None,
            slices=slices,
            restored=lambda: self.restored,
            port_store=self.store.client(),
        )
        self.imports, self.companions = self.local.imports, self.local.imports.companions
        self.imports.router.discards_probes.bind(lambda: False)
        self.views = DrainViews(self.imports, replica.decisions)
        watches = [api.run(self.local._local_changed, self.imports.owned_changed, None)]
        works = [*watches, *self.local.controllers(lambda: asyncio.sleep(0))]
        self.tasks = [asyncio.create_task(work) for work in works]
        return self

    def stop(self):
        for task in self.tasks:
            assert not task.done() or task.exception() is None, task.exception()
            task.cancel()
        self.tasks = []
        if self.api is not None:
            self.api.observer, self.api._sinks = None, (lambda _: None,) * 2

    def step(self):
        if self.api is not None and self.api.controller_runs:
            self.api.write_slices()
        if not self.tasks:
            return
        while self.node.changed:
            change = self.node.changed.pop(0)
            self.imports.committed(change.origin, change.services)
        while self.node.reviewed:
            self.imports.decided(self.node.reviewed.pop(0))
        self.imports.review()
        if self.local.exporter.synced.is_set() and self.node.replica.own.dirty:
            self.node.publish()

    def visible_addresses(self, other):
        """Return what this cluster has received of another: addresses with their port numbers."""
        rows = (
            self.node.remote(other.name).index.visible(CART)
            if self.node.visible_addresses(other.name)
            else []
        )
        return {one.address: [port.port for port in one.ports] for _, one in rows if one.ready}

    def decide(self, kind, cluster, setting):
        return submit_decision(self.node, kind, Subject(cluster.name), setting)

    def problems(self):
        return {one.code: one.message for one in self.companions.problems()}

    def notes(self):
        return " ".join(self.companions.notes(ServiceKey("shop", "cart")))


class CompanionHarness:
    def __init__(self, *names):
        self.mesh = ReplicaMesh(*names)
        self.mesh.connect_all()
        self.clock = FakeClock(monotonic=0.0, wall_ns=self.mesh[names[0]].wall_ns)
        self.sites = {
            name: CompanionCluster(self, name, number) for number, name in enumerate(names, 1)
        }

    async def run(self, seconds=3.0, observe=lambda: None):
        """Let time pass. Returns the distinct successive results of ``observe``."""
        seen = []
        for _ in range(round(seconds / _STEP)):
            for site in self.sites.values():
                site.step()
            await self.clock.run_for(_STEP)
            self.mesh.run(_STEP)
            seen += [] if seen[-1:] == [state := observe()] else [state]
        return seen


@asynccontextmanager
async def running_clusters(*names):
    harness = CompanionHarness(*names)
    try:
        yield harness
    finally:
        for site in harness.sites.values():
            site.stop()
        await harness.clock.settle()
