"""Envoy as a TCP proxy in the client pod's network namespace, with the agent as its xDS server."""

from __future__ import annotations

from contextlib import AbstractContextManager

import yaml

from testbed import envoy

from . import workload
from .clusters import ROOT, Cluster

NAME = "xds"
"""The name under which the client reaches the Service ``spread`` through Envoy."""
ADDRESS = "127.0.0.1"
PORT = 18000
HELM_OPTION = f"--set=config.xds.listen=0.0.0.0:{PORT}"
_TCP_PROXY = "type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy"


def proxy(cluster: Cluster) -> AbstractContextManager[None]:
    """Run Envoy with the bootstrap of the xDS guide, and a listener on port 80."""
    config = yaml.safe_load((ROOT / "examples/xds/envoy-ads.yaml").read_text(encoding="utf-8"))
    [agent] = config["static_resources"]["clusters"]
    [endpoint] = agent["load_assignment"]["endpoints"][0]["lb_endpoints"]
    server = cluster.agents("get", "service/replicator-xds", "--output=jsonpath={.spec.clusterIP}")
    endpoint["endpoint"]["address"]["socket_address"] = {"address": server, "port_value": PORT}
    upstream = f"spread.{workload.NAMESPACE}:http"
    forward = {"@type": _TCP_PROXY, "stat_prefix": NAME, "cluster": upstream}
    listener = {
        "address": {"socket_address": {"address": ADDRESS, "port_value": 80}},
        "filter_chains": [{"filters": [{"name": "tcp", "typed_config": forward}]}],
    }
    config["static_resources"]["listeners"] = [listener]
    return envoy.running(workload.in_client_network(cluster), config, workers=1)
