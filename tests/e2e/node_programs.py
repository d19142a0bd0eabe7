"""Runs kube-proxy and a node agent on a lone node."""

import sys

from replicator.dataplane.node_agent.kube_proxy import KubeProxy
from testbed.kube.build import selected_version
from testbed.kube.control_plane import COLLECTIONS
from testbed.kube.processes import Program
from testbed.nodes.programs import kubernetes

VERSION = tuple(map(int, selected_version().split(".")))
CORE = "/api/v1/namespaces/shop"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices"
USER = "system:serviceaccount:shop:default"
OUTSIDE_A_POD = """
import asyncio, sys
from replicator.dataplane.node_agent.run import ApiConnection, run
connect, path = ApiConnection.from_kubeconfig, sys.argv[1]
ApiConnection.from_kubeconfig = lambda _, context, **rest: connect(path, context, **rest)
asyncio.run(run("shop", "orders", "127.0.0.1", 7483))
"""


async def add_node(plane, address):
    create = plane.admin.create
    await plane.create_namespace("shop")
    status = {"addresses": [{"type": "InternalIP", "address": address}]}
    await create("/api/v1/nodes", {"metadata": {"name": "lone"}, "status": status})
    binding = {
        "metadata": {"name": "node-agent"},
        "roleRef": {"kind": "ClusterRole", "name": "system:aggregate-to-view"},
        "subjects": [{"kind": "User", "name": USER}],
    }
    await create(COLLECTIONS["ClusterRoleBinding"], binding)


def kube_proxy(plane, http, mode, *options):
    async def is_ready():
        sync = await KubeProxy(http).sync()
        return sync is not None and sync.lag == 0 and float(sync.mark) > 0

    command = [
        str(kubernetes() / "kube-proxy"),
        f"--kubeconfig={plane.admin_kubeconfig}",
        f"--proxy-mode={mode}",
        "--hostname-override=lone",
        "--iptables-min-sync-period=10s",
        "--conntrack-max-per-core=0",  # kube-proxy would set the limit for the whole machine.
        *options,
    ]
    if VERSION < (1, 31):
        command.append("--feature-gates=NFTablesProxyMode=true")
    return Program("kube-proxy", command, log=plane.folder / "logs/proxy.log", ready=is_ready)


async def node_agent(plane, http):
    async def is_ready():
        async with http.get("http://127.0.0.1:7483/metrics") as response:
            return "\nreplicator_node_covered 1" in await response.text()

    kubeconfig = await plane.service_account_kubeconfig("shop", "default")
    command = ["setpriv", "--bounding-set=-all,+net_admin,+net_raw", sys.executable, "-c"]
    command += [OUTSIDE_A_POD, str(kubeconfig)]
    return Program("node agent", command, log=plane.folder / "logs/node.log", ready=is_ready)
