"""Where the clients of fjord connect, judged only by the objects that its agent wrote."""

from contextlib import asynccontextmanager

from structlog.testing import capture_logs

from clusters.model import ServiceKey
from clusters.names import derived_name
from testbed.virtual.api_server_harness import ApiServerHarness
from testbed.world.kubernetes import KubeProxy

SOURCE_CLUSTER = "multicluster.kubernetes.io/source-cluster"
_SERVICE_LABELS = "kubernetes.io/service-name", "multicluster.kubernetes.io/service-name"


@asynccontextmanager
async def on_api_servers(folder, capsys=None, names=("fjord", "west", "north")):
    """Yield clusters in which no agent runs yet."""
    with capture_logs():
        async with ApiServerHarness(folder, names, capsys) as agents:
            yield agents


def run_pods(agents, cluster, count, service="cart", **options):
    """Deploy a service with this many pods, and return their addresses."""
    agents.deploy(cluster, service, **options)
    subnet = f"10.{agents.names.index(cluster) + 1}.{len(service)}"
    endpoints = [
        {
            "addresses": [f"{subnet}.{number}"],
            "conditions": {"ready": True},
            "targetRef": {"kind": "Pod", "namespace": "shop", "name": f"{service}-{number}"},
        }
        for number in range(1, count + 1)
    ]
    store = agents.stores[cluster]
    store.put(store.get("EndpointSlice", "shop", f"{service}-ipv4") | {"endpoints": endpoints})
    return [endpoint["addresses"][0] for endpoint in endpoints]


def cluster_at(agents, address):
    return agents.names[int(address.split(".")[1]) - 1]


def addresses_in_use(agents, service="cart", *, imported=False, at="fjord"):
    name = derived_name(ServiceKey("shop", service)) if imported else service
    proxy = KubeProxy(agents.stores[at])
    agents.stores[at].watchers.pop()
    return {address for address, _ in proxy.backends(name, "IPv4", "http")}


def clusters_in_use(agents, service="cart", **options):
    return {cluster_at(agents, address) for address in addresses_in_use(agents, service, **options)}


def ready_in_files(agents, service="cart", at="fjord"):
    """Return the clusters that have a ready endpoint in a target directory."""
    return {
        document["metadata"]["labels"][SOURCE_CLUSTER]
        for document in agents.target_slices(at)
        if service in map(document["metadata"]["labels"].get, _SERVICE_LABELS)
        if any(entry["conditions"]["ready"] for entry in document["endpoints"])
    }


def follow(agents, observe):
    """Return a list that gains each new result of ``observe()`` after a write in fjord."""
    seen = [observe()]

    def note(*_):
        if (state := observe()) != seen[-1]:
            seen.append(state)

    agents.stores["fjord"].watchers.append(note)
    return seen
