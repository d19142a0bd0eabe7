"""An API server's answers to the uninstall hook, in virtual time."""

import copy
import json

from clusters.kubernetes.api_errors import ApiStatus
from clusters.kubernetes.client import ApiRefusedError
from clusters.model import ServiceKey
from clusters.names import derived_name
from replicator.cleanup.scope import Scope
from replicator.cleanup.sweep import Release, Sweep
from testbed.virtual.virtual_loop import VirtualClock

EVERYWHERE = {"writer": "prod/east", "imports": [{}]}
MANAGED_BY = "endpointslice.kubernetes.io/managed-by"
MCS_NAME = "multicluster.kubernetes.io/service-name"


class Api:
    """Answers lists, in pages, and deletes. Objects are keyed ``PLURAL/NAMESPACE/NAME``."""

    def __init__(self):
        self.clock = VirtualClock()
        self.objects = {}
        self.import_versions = {"v1beta1"}
        self.refuses = lambda _method, _key: False
        self.latency = 0.01
        self.page_size = 2

    def add(self, key, labels=None, annotations=None, spec=None, **metadata):
        _, namespace, name = key.split("/")
        metadata |= {"namespace": namespace, "name": name, "uid": key}
        metadata |= {"labels": labels or {}, "annotations": annotations or {}}
        self.objects[key] = {"metadata": metadata, "spec": spec or {}}
        return key

    def add_slice(self, namespace="shop", name="cart", **metadata):
        key = f"endpointslices/{namespace}/{name}"
        return self.add(key, {MANAGED_BY: "crdt-replicator"}, **metadata)

    def add_companion(self, name="cart-health", writer="prod/east", **metadata):
        marks = {
            "replicator.dev/companion-of": f"cart/{name}",
            "replicator.dev/companion-writer": writer,
        }
        labels = {"replicator.dev/companion": "health"}
        return self.add(f"services/shop/{name}", labels, marks, **metadata)

    def add_derived(self, name, annotations):
        key = f"services/shop/{derived_name(ServiceKey('shop', name))}"
        owner = {"apiVersion": "multicluster.x-k8s.io/v1beta1", "kind": "ServiceImport"}
        owners = [owner | {"name": name}]
        return self.add(key, {MCS_NAME: name}, annotations, ownerReferences=owners)

    def add_release(self, scope, **metadata):
        annotations = {"replicator.dev/writes": json.dumps(scope)} if scope else {}
        spec = {"template": {"metadata": {"labels": {"replicator.dev/agent": "true"}}}}
        labels = {"app.kubernetes.io/instance": "other"}
        return self.add("deployments/mesh/other", labels, annotations, spec, **metadata)

    async def call(self, method, path, *, query=None, body=None, limit):
        assert limit > 0
        await self.clock.sleep(self.latency)
        parts = path.split("/")
        if "serviceimports" in parts and self.import_versions.isdisjoint(parts):
            raise ApiRefusedError(ApiStatus(404))
        is_list = query is not None
        key = parts[-1] if is_list else f"{parts[-2]}/{parts[-3]}/{parts[-1]}"
        if self.refuses(method, key):
            raise ApiRefusedError(ApiStatus(403, "Forbidden", "a policy denied the request"))
        if is_list:
            return self._page(key, query)
        if key not in self.objects:
            raise ApiRefusedError(ApiStatus(404))
        return self.objects[key] if method == "GET" else self._delete(key, body)

    def _page(self, plural, query):
        label, _, value = query["labelSelector"].partition("=")
        items = []
        for key, manifest in sorted(self.objects.items()):
            actual = manifest["metadata"]["labels"].get(label)
            is_selected = not label or (actual is not None and value in {"", actual})
            if key.startswith(f"{plural}/") and is_selected:
                items.append(manifest)
        start = int(query.get("continue", 0))
        end = start + self.page_size
        token = str(end) if end < len(items) else ""
        return {"metadata": {"continue": token}, "items": copy.deepcopy(items[start:end])}

    def _delete(self, key, options):
        metadata = self.objects[key]["metadata"]
        assert options["preconditions"] == {"uid": metadata["uid"]}
        metadata["deletionTimestamp"] = "2027-01-01T00:00:00Z"
        if not metadata.get("finalizers"):
            del self.objects[key]

    async def clean_up(self, scope=EVERYWHERE, markers=""):
        release = Release("system", "agent=true", markers)
        sweep = Sweep(self, self.clock, Scope.parse(json.dumps(scope)), release)
        await sweep.run()
        return sweep
