"""`doctor` on faulty networks, with three agent processes and real packets.

Each cluster is a namespace that runs its agent and routes to the namespaces of its three nodes.
A backbone joins the clusters' uplinks. No namespace has a route to the machine's network.
"""

import json
import re
import subprocess
import sys
import time
from contextlib import ExitStack
from datetime import UTC, datetime

import pytest

from replicator.gossip.transport.certificate_authority import create_ca, issue, save_pair
from testbed.lone_node import Namespace, missing
from testbed.waiting import wait_for
from tests.replicator.cli.command import run

pytestmark = [pytest.mark.e2e, pytest.mark.kernel, pytest.mark.slow]

CLUSTERS = {"c1": 1, "c2": 2, "c3": 3}
NODES = {"node-a": 1, "node-b": 2, "node-c": 3}
SERVICES = {"cart": 2, "pay": 3, "web": 4}
"""Every node runs one pod of each service, at 10.CLUSTER.NODE.SERVICE."""
PORT = 8080
MAX_LINES = 10
ABOUT_C3 = r"(cluster c3|paths? (from|between) (c3 (to|and) [^:]+|[^:]+ (to|and) c3)):"


def attach(stack, router, link, network):
    """Return a new namespace, which is host 2 of the /24 ``network`` behind the router."""
    made = Namespace(stack)
    router.set("ipv4/ip_forward", 1)
    router.ip(
        f"link add name {link} up type veth peer name eth0 netns {made.path}",
        f"address add {network}.1/24 dev {link}",
    )
    made.ip(
        "link set lo up",
        "link set eth0 up",
        f"address add {network}.2/24 dev eth0",
        f"route add default via {network}.1",
    )
    return made


def start_pods(stack, site, cluster):
    for name, number in NODES.items():
        network = f"10.{CLUSTERS[cluster]}.{number}"
        node = attach(stack, site, name, network)
        for host in SERVICES.values():
            node.ip(f"address replace {network}.{host}/24 dev eth0")
            listener = node.socket(f"{network}.{host}")
            listener.bind((f"{network}.{host}", PORT))
            listener.listen(4096)


def endpoint_slice(cluster, service):
    return {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {
            "name": service,
            "namespace": "shop",
            "labels": {"kubernetes.io/service-name": service},
        },
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": PORT, "protocol": "TCP"}],
        "endpoints": [
            {
                "addresses": [f"10.{CLUSTERS[cluster]}.{number}.{SERVICES[service]}"],
                "nodeName": f"{cluster}-{node}",
            }
            for node, number in NODES.items()
        ],
    }


def start_agent(stack, site, cluster, folder):
    (folder / "source").mkdir()
    for service in SERVICES:
        document = json.dumps(endpoint_slice(cluster, service))
        (folder / "source" / f"{service}.yaml").write_text(document)
    config = {
        "clusterset": "prod",
        "cluster": cluster,
        "listen": "0.0.0.0:7443",
        "health": None,
        "state": "state",
        "peers": [
            {"cluster": peer, "url": f"https://10.{number}.0.2:7443"}
            for peer, number in CLUSTERS.items()
            if peer != cluster
        ],
        "tls": {"certificate": "tls.crt", "key": "tls.key", "trust_bundle": "ca.crt"},
        "source": {"kind": "directory", "path": "source", "export": "all"},
        "target": {"mode": "directory", "path": "target"},
        "probes": {"enabled": True},
    }
    (folder / "agent.yaml").write_text(json.dumps(config))
    command = sys.executable, "-m", "replicator", "agent", "--config", folder / "agent.yaml"
    with site.entered(), (folder / "agent.log").open("w") as log:
        agent = subprocess.Popen(command, stdout=log, stderr=log)
    stack.enter_context(agent)
    stack.callback(agent.kill)


class Fleet:
    """The running clusters. The backbone's interface to each has that cluster's name."""

    def __init__(self, stack, folder, capsys):
        self.backbone, self._sites, self._capsys = Namespace(stack), {}, capsys
        now = datetime.now(UTC)
        authority = create_ca("prod", now)
        for name, number in CLUSTERS.items():
            self._sites[name] = attach(stack, self.backbone, name, f"10.{number}.0")
            routes = (f"route add 10.{number}.{n}.0/24 via 10.{number}.0.2" for n in NODES.values())
            self.backbone.ip(*routes)
            start_pods(stack, self._sites[name], name)
        for name, site in self._sites.items():
            (folder / name).mkdir()
            save_pair(issue(authority, name, [], now), authority, folder / name)
            start_agent(stack, site, name, folder / name)

    def drop(self, *matches):
        rules = "".join(f"{match} drop; " for match in matches)
        chain = f"chain forward {{ type filter hook forward priority 0; {rules}}}"
        self.backbone.nft(f"table ip fault {{\n{chain}\n}}")

    def run(self, cluster, *arguments):
        with self._sites[cluster].entered():
            return run(self._capsys, *arguments)

    def doctor_until(self, cluster, accept, seconds=120):
        """Run `doctor` about once a second until ``accept`` takes a run, and return all runs."""
        runs, deadline = [self.run(cluster, "doctor")], time.monotonic() + seconds
        while not accept(runs[-1]):
            assert time.monotonic() < deadline, runs[-1].out
            time.sleep(1)
            runs.append(self.run(cluster, "doctor"))
        return runs

    def has_probed_all(self, cluster):
        done = self.run(cluster, "status", "-o", "json")
        paths = json.loads(done.out)["routing"]["paths"] if done.status == 0 else []
        return [path["state"] for path in paths].count("reachable") == len(CLUSTERS) - 1


@pytest.fixture
def fleet(tmp_path, capsys):
    """A healthy fleet, in which `doctor` exits with 0."""
    if reason := missing():
        pytest.skip(reason)
    with ExitStack() as stack:
        made = Fleet(stack, tmp_path, capsys)
        wait_for(lambda: all(map(made.has_probed_all, CLUSTERS)), "probes on all paths", 90)
        for cluster in CLUSTERS:
            made.doctor_until(cluster, lambda done: done.status == 0, 20)
        yield made


def subjects(done):
    """Return the first line of each entry, which excludes notes."""
    return re.findall(r"^(?!.*: note: )\S.*?: .*", done.out, re.MULTILINE)


def assert_only_c3_is_blamed(runs):
    """While the views are incomplete, an entry may name paths, but only those of c3."""
    for done in runs:
        assert len(done.out.splitlines()) <= MAX_LINES, done.out
        assert not re.search(r"drain c[12]", done.out), done.out
        for line in subjects(done) if done.status else ():
            assert re.match(ABOUT_C3, line), done.out


@pytest.mark.parametrize("sides", [["iifname"], ["iifname", "oifname"]], ids=["sent", "both-ways"])
def test_doctor_blames_the_cluster_whose_uplink_loses_a_fifth_of_its_packets(fleet, sides):
    """Loss in both directions fails 36% of the probes, which also moves traffic."""
    fleet.drop(*(f'{side} "c3" numgen random mod 5 == 0' for side in sides))
    cause = "cluster c3: packet loss on its paths to c1, c2"
    for cluster in CLUSTERS:
        runs = fleet.doctor_until(cluster, lambda done: done.out.startswith(cause))
        assert runs[-1].status == 1
        assert_only_c3_is_blamed(runs)


@pytest.mark.parametrize("fault", ["dropped", "no-route"])
def test_doctor_names_the_node_that_is_not_routed_until_it_is_repaired(fleet, fault):
    if fault == "dropped":
        fleet.drop("ip daddr 10.3.2.0/24")
    else:
        fleet.backbone.ip("route delete 10.3.2.0/24")
    cause = "cluster c3: node c3-node-b unreachable"
    for cluster in CLUSTERS:
        runs = fleet.doctor_until(cluster, lambda done: done.out.startswith(cause))
        assert (runs[-1].status, len(subjects(runs[-1]))) == (1, 1), runs[-1].out
        assert "traffic returns automatically" in runs[-1].out
        assert_only_c3_is_blamed(runs)
        for done in runs:
            assert set(re.findall(r"c\d-node-\w", done.out)) <= {"c3-node-b"}, done.out
            assert "drain" not in done.out

    fleet.backbone.nft("flush ruleset")
    fleet.backbone.ip("route replace 10.3.2.0/24 via 10.3.0.2")
    assert_only_c3_is_blamed(fleet.doctor_until("c1", lambda done: done.status == 0))
