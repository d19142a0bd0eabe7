"""Three clusters in which a test follows the advice of ``doctor`` and watches all clients."""

import re
import shlex
from contextlib import asynccontextmanager

from replicator.gossip.transport.certificate_authority import (
    issue_operator,
    save_authority,
    save_pair,
)
from testbed.virtual.modelled_clusters import GLOBAL
from testbed.virtual.object_store import clone
from tests.integration.clustersets import cart_in_mesa

CLUSTERS = ("fjord", "mesa", "tundra")
BALANCED = GLOBAL | {"replicator.dev/affinity": "none"}


@asynccontextmanager
async def advised_clusterset(folder, capsys, monkeypatch):
    """Yield clusters that balance cart and web over one pod in each. No agent runs."""
    async with cart_in_mesa(folder, capsys, CLUSTERS) as agents:
        operator = issue_operator(agents.authority, "kim", agents.now)
        save_pair(operator, agents.authority, folder / "operator")
        save_authority(agents.authority, folder / "ca")
        monkeypatch.setenv("REPLICATOR_OPERATOR", str(folder / "operator"))
        for cluster, name in ((one, name) for one in CLUSTERS for name in ("cart", "web")):
            agents.deploy(cluster, name, annotations=BALANCED)
        yield agents


def routes(agents):
    """Return each ready endpoint in the EndpointSlices as (clients' cluster, service, address)."""
    return {
        (cluster, one["metadata"]["labels"]["kubernetes.io/service-name"], entry["addresses"][0])
        for cluster, store in agents.stores.items()
        for one in store.list("EndpointSlice")
        for entry in one["endpoints"] or ()
        if entry["conditions"]["ready"]
    }


def routes_to(agents, cluster, *services):
    """Return the routes that lead from the other clusters to a cluster's pods."""
    others = set(CLUSTERS) - {cluster}
    return {(at, name, agents.addresses(cluster, name)[0]) for at in others for name in services}


async def advice(agents, code, at="fjord"):
    """Return the findings and notes of ``doctor`` that have this code."""
    document = (await agents.command("doctor", "-o", "json", at=at)).document
    return [row for row in (*document["items"], *document["notices"]) if row["code"] == code]


def commands_in(text, verbs, **placeholders):
    """Return the arguments of each distinct command in the text that starts with these verbs."""
    lines = dict.fromkeys(re.findall(rf"`replicator ((?:{verbs})\b.*?)`", text))
    return [[placeholders.get(word, word) for word in shlex.split(line)] for line in lines]


async def follow(agents, text, verbs, at="fjord", **placeholders):
    for words in commands_in(text, verbs, **placeholders):
        confirmation = ["--yes"] if words[0] == "forget" else []  # An operator answers the prompt.
        done = await agents.command(*words, *confirmation, at=at)
        assert done.status == 0, done
    await agents.clock.sleep(2)


def run_on_node(store, address):
    """Put all pods on one node, and give each new companion the slice that Kubernetes would."""
    status = {"addresses": [{"type": "InternalIP", "address": address}]}
    store.put({"kind": "Node", "metadata": {"name": "node"}, "spec": {}, "status": status})
    for one in store.list("EndpointSlice"):
        store.put(one | {"endpoints": [pod | {"nodeName": "node"} for pod in one["endpoints"]]})

    def add_slice(event, service):
        if (event, service["kind"]) == ("ADDED", "Service"):
            name, app = service["metadata"]["name"], service["spec"]["selector"]["app"]
            one = clone(store.get("EndpointSlice", "shop", f"{app}-ipv4"))
            labels = one["metadata"]["labels"] | service["metadata"]["labels"]
            labels["kubernetes.io/service-name"] = name
            store.put(one | {"metadata": {"namespace": "shop", "name": name, "labels": labels}})

    store.watchers.append(add_slice)
