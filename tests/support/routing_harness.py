"""One cluster's real catalog, routing and planning, with scripted remote clusters and time."""

from copy import deepcopy

from clusters.base import ClusterHealth
from clusters.model import Endpoint, Port
from clusters.names import LABEL_PROXIED, source_cluster_of
from clusters.reading.catalog import ServiceCatalog
from clusters.settings import ExportMode, NamespaceFilter
from replicator.failover.controllers.probe_source import ProbeSource
from replicator.failover.routing.model import DataPath, Reachability, Verdict, VerdictScope
from replicator.gossip.origins.decisions import Rules, counting
from testbed.virtual.object_store import ObjectStore, key_of
from tests.clusters.makers import CART, entry, object_of, slice_of
from tests.support.clock import FakeClock
from tests.support.decisions import decision
from tests.support.routing import FakeRemoteView, planner_of

WEB = (Port("http", 8080),)
NETWORKS = {"east": 1, "west": 2, "north": 3}
CONTROLLER = {"endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io"}


def annotations(values):
    return {f"replicator.dev/{name.replace('_', '-')}": text for name, text in values.items()}


def unreachable_in(*zones, nodes=(), service=None, since_ns=1):
    """Return the path to a cluster that is reachable, except in these places or for a service."""
    scopes = [VerdictScope(zone=zone) for zone in zones] + [VerdictScope(node=n) for n in nodes]
    scopes += [VerdictScope(service=service)] if service else []
    verdict = Verdict(Reachability.UNREACHABLE, since_ns)
    return DataPath(Reachability.REACHABLE, verdicts=dict.fromkeys(scopes, verdict))


class RoutingHarness:
    """Cluster east. West and north each publish two endpoints of shop/cart."""

    def __init__(self, **settings):
        self.clock, self.settings = FakeClock(), settings
        self.catalog = ServiceCatalog(
            cluster="east",
            export=ExportMode.SERVICE_EXPORT,
            namespaces=NamespaceFilter(),
            multicluster=True,
        )
        self.catalog.health = ClusterHealth
        self.store = ObjectStore()
        self.store.watchers.append(self._observe)
        self.remote, self.exports, self.events, self.heard = {}, {}, [], {}
        self.others = FakeRemoteView(
            view=lambda _: self.remote,
            exports=lambda _: self.exports,
            deletable=lambda name: name in self.remote or self.others.dropped(name),
            member=lambda name: name in NETWORKS,
            expected=lambda: {"west", "north"},
            heard_at=lambda: {n: self.heard.get(n, self.clock.monotonic()) for n in self.remote},
        )
        self.publish(west=2, north=2)
        self.start()
        self.planner.review()

    def _observe(self, event, manifest):
        observe = self.catalog.delete if event == "DELETED" else self.catalog.upsert
        self._touched = observe(manifest)

    def delete(self, manifest):
        self.store.remove(*key_of(manifest))

    def start(self):
        self.planner = planner_of(
            self.catalog, self.others, self.clock, name="east", mcs=True, **self.settings
        )
        self.planner.inventory.imports_served = True
        self.router = self.planner.router
        self.probe_source = ProbeSource(self.router)

    def replace_agent(self):
        """Start an agent that reaches no peer and has only the checkpoint and the slices."""
        paths, stale = self.router.paths, self.router.stale_since()
        self.remote, self.exports = {}, {}
        self.start()
        self.router.set_paths(paths)
        self.router.restore_stale(stale)

    def publish(self, **counts):
        for name, count in counts.items():
            self.remote[name] = [
                Endpoint(f"10.{NETWORKS[name]}.0.{n + 1}", WEB) for n in range(count)
            ]

    def service(self, spec=None, extra=None, **values):
        spec = {
            "selector": {"app": "cart"},
            "ports": [{"name": "http", "port": 80}],
            **(spec or {}),
        }
        dual = len(spec.get("ipFamilies", ())) > 1
        spec["ipFamilyPolicy"] = "RequireDualStack" if dual else "SingleStack"
        marks = annotations({"global": "true", **values}) | (extra or {})
        metadata = {"uid": "service", "annotations": marks}
        self.store.put(object_of("Service", "cart", metadata=metadata, spec=spec))

    def pods(
        self,
        count,
        service="cart",
        network="10.1.0",
        namespace="shop",
        conditions=None,
        zones="",
        *,
        nodes="",
    ):
        entries = [
            {**entry(f"{network}.{n + 1}"), "targetRef": {"kind": "Pod", "name": f"{service}-{n}"}}
            for n in range(count)
        ]
        entries = [one | {"conditions": conditions} if conditions else one for one in entries]
        for one, zone in zip(entries, zones, strict=False):
            one["zone"] = zone
        for one, node in zip(entries, nodes, strict=False):
            one["nodeName"] = node
        manifest = slice_of(f"{service}-abc", *entries, service=service)
        manifest["metadata"]["labels"] |= CONTROLLER
        manifest["metadata"]["namespace"] = namespace
        self._touched = None
        self.store.put(manifest)
        return self._touched

    def annotate_import(self, **values):
        (manifest,) = (
            deepcopy(m) for m in self.catalog.owned(CART) if m["kind"] == "ServiceImport"
        )
        manifest["metadata"]["annotations"] |= annotations(values)
        self.store.put(manifest)

    def set_unreachable(self, *names):
        """Set the probe results; west is nearer than north."""
        state = {True: Reachability.UNREACHABLE, False: Reachability.REACHABLE}
        self.router.set_paths(
            {n: DataPath(state[n in names], 0, NETWORKS[n]) for n in ("west", "north")}
        )

    def publish_zones(self, name, *zones):
        """Publish one endpoint in each of these zones."""
        self.remote[name] = [
            Endpoint(f"10.{NETWORKS[name]}.0.{n}", WEB, zone=zone)
            for n, zone in enumerate(zones, 1)
        ]

    def publish_nodes(self, name, *nodes):
        """Publish one endpoint on each of these nodes."""
        self.remote[name] = [
            Endpoint(f"10.{NETWORKS[name]}.0.{n}", WEB, node=node)
            for n, node in enumerate(nodes, 1)
        ]

    def set_unreachable_zones(self, **zones):
        """Set the probe results: all clusters are reachable, except in these zones."""
        names = ("west", "north", *zones)
        self.router.set_paths({name: unreachable_in(*zones.get(name, ())) for name in names})

    def decide(self, *decisions):
        self.others.rules = Rules(counting(decision(*one) for one in decisions))

    def settle(self, seconds=0.0):
        """Let time pass, then write until nothing is left; return the writes of slices."""
        self.clock.advance(seconds)
        self.planner.review()
        writes = []
        for _ in range(8):
            changes = self.planner.plan(CART)
            if not changes:
                return [change for change in writes if change.kind == "EndpointSlice"]
            for change in changes:
                if change.kind == "Event":
                    self.events.append((change.manifest["reason"], change.manifest["message"]))
                else:
                    self.store.apply(change)
            writes += changes
        raise AssertionError(f"the plan does not converge: {changes}")

    def slices(self):
        return [one for one in self.catalog.owned(CART) if one["kind"] == "EndpointSlice"]

    def active_clusters(self, seconds=0.0, proxied=None):
        """The clusters that a consumer of our slices uses, whether it reads ready or serving."""
        self.settle(seconds)
        found = [
            {
                source_cluster_of(one)
                for one in self.slices()
                if proxied in {None, one["metadata"]["labels"].get(LABEL_PROXIED)}
                and any(item["conditions"][condition] for item in one["endpoints"])
            }
            for condition in ("ready", "serving")
        ]
        assert found[0] == found[1]
        return found[0]

    def proxied(self):
        """The addresses that kube-proxy uses for the global Service, without any further write."""
        local = self.catalog.local(CART)
        pods = local.endpoints if local.global_service.selects else ()
        found = [(one.address, one.ready, one.serving and one.terminating) for one in pods]
        for manifest in self.slices():
            if manifest["metadata"]["labels"].get(LABEL_PROXIED) == CART.name:
                for item in manifest["endpoints"]:
                    state = item["conditions"]
                    flags = state["ready"], state["serving"] and state["terminating"]
                    found.append((item["addresses"][0], *flags))
        return {a for a, ready, _ in found if ready} or {a for a, _, serves in found if serves}

    def reasons(self):
        return [reason for reason, _ in self.events]
