"""Real clients under a real Cilium, in both modes. ``tests/e2e/test_cilium.py`` runs this file."""

import json
import time
from contextlib import ExitStack

import pytest

from deploy.release import Commit, export
from testbed.cilium.clusterset import Clusterset
from testbed.cilium.service import Service
from testbed.cilium.traffic import TIMEOUT, UDP, OpenClient
from testbed.waiting import wait_for
from tests.compat.releases import COMMITS, PREVIOUS

pytestmark = pytest.mark.timeout(1800)
USED_PORTS = range(20000, 20048)
"""A new source port would hide a flow that is stuck."""
PROOF_SECONDS = 6
"""Probes must have seen a port work before its failures count."""


@pytest.fixture(scope="module")
def clusterset(tmp_path_factory):
    started = Clusterset(tmp_path_factory.mktemp("cilium"))
    yield started
    started.daemons.kill_all()


@pytest.fixture(params=["socket", "packet"])
def here(request, clusterset):
    """The cluster with the clients. Its agent starts afresh, and writes no orders."""
    [cluster] = (found for found in clusterset.clusters if found.balancing == request.param)
    cluster.start_agent()
    return cluster


@pytest.fixture
def other(clusterset, here):
    return clusterset.west if here is clusterset.east else clusterset.east


@pytest.fixture
def north(clusterset):
    return clusterset.north


@pytest.fixture
def deploy(here):
    with ExitStack() as stack:

        def deployed(pods, **options):
            service = Service(here, pods, **options)
            stack.callback(service.remove)
            return service

        yield deployed


@pytest.fixture
def in_north(deploy, north, other):
    """Returns a service whose clients use north, and would fail over to the other cluster."""

    def deployed(**options):
        service = deploy({north: "a", other: "a"}, failover=f"north,{other.name}", **options)
        service.wait_for("north/a")
        time.sleep(PROOF_SECONDS)
        service.wait_for("north/a")
        return service

    return deployed


def test_udp_leaves_a_drained_and_a_dark_cluster(clusterset, here, other, north, in_north):
    def reaches(label):
        return client.reaches(service.udp, UDP, USED_PORTS) == {label}

    service, client, backup = in_north(udp=True), here.pods["client"], f"{other.name}/a"
    with OpenClient(client, service.udp, UDP) as connected:
        assert reaches("north/a")
        here.cli("drain north")
        connected.wait_for(backup, 10)
        assert reaches(backup)
        here.cli("undrain north")
        connected.wait_for("north/a", 20)
        assert reaches("north/a")
        with clusterset.dark(north):
            connected.wait_for(backup, 15)
            assert reaches(backup)


def test_a_drain_and_a_failback_move_udp_and_keep_tcp(here, other, north, in_north):
    service, pod = in_north(udp=True), here.pods["client"]
    with OpenClient(pod, service.tcp) as stream, OpenClient(pod, service.udp, UDP) as datagrams:
        here.cli("drain north")
        datagrams.wait_for(f"{other.name}/a", 10)
        with OpenClient(pod, service.tcp) as later:
            here.cli("undrain north")
            datagrams.wait_for("north/a", 20)
            time.sleep(3)
            assert (stream.seen, later.seen) == (["north/a"], [f"{other.name}/a"])


def test_an_upgrade_and_a_rollback_disturb_no_tcp_or_udp_client(here, other, in_north, tmp_path):
    previous = export(Commit(COMMITS[PREVIOUS], 0), tmp_path / "previous")
    here.start_agent(source=previous)
    service, pod = in_north(udp=True), here.pods["client"]
    with OpenClient(pod, service.tcp) as stream, OpenClient(pod, service.udp, UDP) as datagrams:
        for options, has_new_format in [({}, True), ({"source": previous}, False)] * 2:
            here.start_agent(**options)
            wait_for(lambda wanted=has_new_format: ("2.2" in service.formats()) == wanted, "slices")
            time.sleep(PROOF_SECONDS)
            assert stream.seen == datagrams.seen == ["north/a"]
            assert pod.reaches(service.udp, UDP, USED_PORTS) == {"north/a"}
        here.cli("drain north")
        datagrams.wait_for(f"{other.name}/a", 10)
        here.cli("undrain north")


def test_a_pool_comes_home_without_an_annotation(here, north, deploy):
    here.start_agent(node_agents=True)
    service = deploy({here: "", north: "a"})
    service.wait_for("north/a")
    with OpenClient(here.pods["client"], service.tcp) as client:
        service.serve(here, "a")
        time.sleep(30)
        assert client.seen == ["north/a"]
        client.wait_for(f"{here.name}/a", 20)


@pytest.mark.parametrize("node_agents", [False, True])
def test_an_open_connection_leaves_a_dark_cluster(
    clusterset, here, other, north, in_north, node_agents
):
    here.start_agent(node_agents=node_agents)
    service = in_north()
    with OpenClient(here.pods["client"], service.tcp) as client, clusterset.dark(north):
        if node_agents or here.balancing == "packet":
            client.wait_for(f"{other.name}/a", 15)
        else:
            service.wait_for(f"{other.name}/a", seconds=15)
            assert client.seen == ["north/a", TIMEOUT]


def test_a_service_can_keep_its_connections_to_a_dark_cluster(clusterset, here, north, in_north):
    here.start_agent(node_agents=True)
    service = in_north(close_connections_after="never")
    with OpenClient(here.pods["client"], service.tcp) as client:
        with clusterset.dark(north):
            time.sleep(10)
        client.wait_for("north/a", 30)
        assert set(client.seen) == {"north/a", TIMEOUT}


def test_an_open_connection_leaves_a_former_writer(here, other, north, deploy):
    here.start_agent(node_agents=True)
    service = deploy({north: "a", other: ""}, single_writer="true")
    service.wait_for("north/a")
    with OpenClient(here.pods["client"], service.tcp) as client:
        service.serve(north, "", unready="a")
        service.serve(other, "a")
        client.wait_for(f"{other.name}/a", 15)


def test_ordinary_changes_break_no_open_connection(here, other, north, in_north):
    here.start_agent(node_agents=True)
    service = in_north()
    with OpenClient(here.pods["client"], service.tcp) as client:
        service.serve(north, "ab")
        service.wait_for("north/a", "north/b")
        service.ports.append(("admin", 81, "TCP"))
        for cluster, pods in ((north, "a"), (here, ""), (other, "a")):
            service.declare(cluster)
            service.serve(cluster, pods)
        service.wait_for("north/a")
        here.start_agent(node_agents=True)
        here.cli("drain north")
        service.wait_for(f"{other.name}/a")
        time.sleep(5)
        here.cli("undrain north")
        service.wait_for("north/a")
        assert client.seen == ["north/a"]


def test_a_server_that_two_clusters_list_stays_when_one_withdraws_it(here, other, north, deploy):
    service = deploy({north: "a", other: "a"})
    service.wait_for("north/a", f"{other.name}/a")
    service.serve(other, "a", host=north)
    service.wait_for("north/a")
    service.serve(north, "b")
    service.wait_for("north/a", "north/b", seconds=30)


@pytest.mark.parametrize("udp", [False, True], ids=["tcp", "mixed"])
def test_clients_fail_over_without_an_agent(clusterset, here, north, deploy, udp):
    daemon_set = clusterset.cilium_daemon_set
    with here.api.having(daemon_set):
        here.api.set_status(daemon_set, {"observedGeneration": 1})
        here.start_agent()
        service = deploy({here: "a", north: "a"}, udp=udp)
        wait_for(lambda: north.pods["a"].address in service.serving_addresses(), "the fallback")
        service.wait_for(f"{here.name}/a")
        here.kill_agent()
        service.serve(here, "", unready="a")
        service.wait_for("north/a", seconds=5)
    here.start_agent()


def test_a_dead_local_pod_behind_a_backend_is_left(here, north, deploy):
    service = deploy({here: "ab", north: "a"}, has_backend=True)
    service.wait_for(f"{here.name}/a", f"{here.name}/b")
    time.sleep(2 * PROOF_SECONDS)
    with here.pods["a"].dead(service.target_port(here)):
        service.wait_for(f"{here.name}/b", seconds=30)


def test_clients_reach_and_leave_node_ports(clusterset, here, other, north, deploy):
    def companions():
        services = other.api.call("GET", "/api/v1/namespaces/shop/services")["items"]
        names = (found["metadata"]["name"] for found in services)
        return [name for name in names if name.startswith(f"{service.name}-nodes")]

    here.start_agent(node_agents=True)
    other.start_agent(advertise="nodes")
    service = deploy({other: "a", north: "a"}, udp=True, failover=f"{other.name},north")
    wait_for(companions, "the companion Service")
    service.serve(other, "a", of=companions()[0])
    wait_for(lambda: service.serving_addresses() == {other.node.address}, "the node port", 200)
    time.sleep(PROOF_SECONDS)
    pod = here.pods["client"]
    with OpenClient(pod, service.tcp) as stream, OpenClient(pod, service.udp, UDP) as datagrams:
        assert stream.seen == datagrams.seen == [f"{other.name}/a"]
        with clusterset.dark(other):
            stream.wait_for("north/a", 15)
            datagrams.wait_for("north/a", 15)
    other.start_agent()


def test_doctor_warns_of_an_ingress_policy_until_it_admits_the_nodes(here, other, deploy):
    def closed():
        report = json.loads(other.cli("doctor -o json").stdout)["network_policies"]
        return report["closed"]

    service = deploy({other: "a"})
    service.wait_for(f"{other.name}/a")
    only_local = {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": "local", "namespace": "shop"},
        "spec": {
            "podSelector": {"matchLabels": {"app": "server"}},
            "ingress": [{"from": [{"podSelector": {}}]}],
        },
    }
    with other.api.having(only_local):
        service.wait_for(TIMEOUT)
        time.sleep(2 * PROOF_SECONDS)
        [row] = closed()
        printed = row["manifest"] or only_local | {"metadata": {"name": "fix", "namespace": "shop"}}
        peers = printed["spec"]["ingress"][0]["from"]
        peers.append({"ipBlock": {"cidr": f"10.{here.node.number}.0.0/24"}})
        with other.api.having(printed):
            time.sleep(PROOF_SECONDS)
            assert service.reaches() == {TIMEOUT}
            assert [row["clusters"] for row in closed()] == [[here.name]]
            peers.append({"ipBlock": {"cidr": f"{here.node.address}/32"}})
            other.api.apply(printed)
            service.wait_for(f"{other.name}/a")
            wait_for(lambda: not closed(), "the warning to end", 200)


def test_a_policy_with_to_services_is_named_before_it_blocks_a_failover(here, north, deploy):
    service = deploy({here: "a", north: "a"})
    service.wait_for(f"{here.name}/a")
    rules = [{"toServices": [{"k8sService": {"serviceName": service.name, "namespace": "shop"}}]}]
    policy = {
        "apiVersion": "cilium.io/v2",
        "kind": "CiliumNetworkPolicy",
        "metadata": {"name": "out", "namespace": "shop"},
        "spec": {"endpointSelector": {"matchLabels": {"app": "client"}}, "egress": rules},
    }
    with here.api.having(policy):
        for command in ("doctor -o wide", f"explain shop/{service.name}"):
            assert f"shop/out admits shop/{service.name} by toServices" in here.cli(command).stdout
        service.serve(here, "", unready="a")
        service.wait_for(TIMEOUT)
        rules.append({"toCIDR": ["10.3.0.0/24"]})
        here.api.apply(policy)
        service.wait_for("north/a")
