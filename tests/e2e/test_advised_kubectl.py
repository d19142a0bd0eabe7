"""Follows the advice on CRDs and on a shared node, with a real API server and scheduler."""

import json
import os
import re
import subprocess

import pytest
import pytest_asyncio

from replicator.cli.console.cluster_checks import check_cluster
from testbed.kube import tools
from testbed.kube.control_plane import ControlPlane
from testbed.nodes.programs import kubernetes
from testbed.waiting import wait_for

from .chart import render
from .kubectl import crd_state, kubectl, run

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(300, func_only=True)]


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def plane(programs, run_folder):
    more = "deployment-controller", "replicaset-controller"
    made = ControlPlane("advice", 21, programs, run_folder / "advice", more_controllers=more)
    async with made:
        yield made


@pytest.fixture(autouse=True)
def credentials(plane, monkeypatch, tmp_path):
    monkeypatch.setenv("KUBECONFIG", str(plane.admin_kubeconfig))
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path / "cache"))
    monkeypatch.setenv("PATH", str(tools.kubectl().parent), prepend=os.pathsep)


@pytest.fixture
def scheduler(plane):
    options = f"--kubeconfig={plane.admin_kubeconfig}", "--leader-elect=false", "--secure-port=0"
    with subprocess.Popen([kubernetes() / "kube-scheduler", *options]) as process:
        yield
        process.kill()


def test_the_advised_command_creates_the_missing_crds_and_leaves_the_other_alone():
    def follow_advice():
        [cure] = {finding.cure for finding in check_cluster(None)}
        kubectl(re.search("kubectl ([^`]*)", cure)[1])
        return crd_state()

    kubectl("delete crds --all")
    for crd in follow_advice():
        kubectl(f"delete crd {crd['metadata']['name']}")
        [other] = crd_state()
        assert other in follow_advice()
        assert list(check_cluster(None)) == []


def add_node(name):
    labels = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux"}
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}}
    status = {"capacity": {"cpu": "4", "memory": "8Gi", "pods": "10"}}
    kubectl("create --filename=-", node | {"status": status})
    kubectl(f"taint node {name} node.kubernetes.io/not-ready-")


def scheduled_agents(namespace):
    def nodes():
        pods = json.loads(kubectl(f"get pods -n {namespace} -o json"))["items"]
        return {pod["metadata"]["name"]: pod["spec"].get("nodeName") for pod in pods}

    wait_for(lambda: sum(map(bool, nodes().values())) == 2, "two scheduled agents")
    return nodes()


@pytest.mark.usefixtures("scheduler")
@pytest.mark.parametrize("spread", ["true", "strict"])
def test_agents_run_on_one_node_and_part_once_the_standby_is_deleted(spread):
    """These are the steps of ``leader_probes_alone``. No kubelet runs, so deletions are forced."""
    namespace = f"spread-{spread}"
    kubectl("delete nodes --all")
    add_node(first := f"{spread}-1")
    kubectl(f"create namespace {namespace}")
    manifests = render(f"spread={spread},crds.install=false", "--namespace", namespace)
    run("kubectl", "apply", "--filename=-", given=manifests)
    leader, standby = scheduled_agents(namespace)
    add_node(second := f"{spread}-2")
    assert scheduled_agents(namespace) == {leader: first, standby: first}
    kubectl(f"delete pod {standby} -n {namespace} --force")
    nodes = scheduled_agents(namespace)
    assert (nodes.pop(leader), list(nodes.values())) == (first, [second])


@pytest.fixture
def dns_objects():
    """Create a ServiceImport, and return a function that creates CoreDNS's objects."""

    def create(name, corefile):
        kubectl(f"-n kube-system create deployment {name} --image=hardened-coredns:v1.13.1-build1")
        kubectl(f"-n kube-system set serviceaccount deployment/{name} coredns")
        kubectl(f"-n kube-system create configmap {name} --from-literal=Corefile='{corefile}'")

    kubectl("apply --server-side --filename deploy/chart/files/crds")
    crd_state()
    cart = {"apiVersion": "multicluster.x-k8s.io/v1beta1", "kind": "ServiceImport"}
    cart |= {"metadata": {"name": "cart"}, "spec": {"type": "Headless", "ports": []}}
    kubectl("create --filename=-", cart)
    kubectl("apply --filename examples/coredns/rbac.yaml")
    yield create
    kubectl("delete --filename=-", cart)
    kubectl("-n kube-system delete deployments --all")
    names = "coredns coredns-custom rke2-coredns-rke2-coredns"
    kubectl(f"-n kube-system delete configmaps {names} --ignore-not-found")


@pytest.mark.parametrize(
    "own_keys", [{}, {"corp.server": "corp:53 {\n whoami\n}"}], ids=["new", "used"]
)
def test_the_advised_command_adds_the_zone_to_coredns_custom_and_keeps_other_keys(
    dns_objects, own_keys
):
    dns_objects("coredns", ".:53 {\n kubernetes cluster.local\n}\nimport custom/*.server")
    if own_keys:
        custom = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "coredns-custom"}}
        kubectl("-n kube-system apply --filename=-", custom | {"data": own_keys})
    [finding] = check_cluster(None)
    assert "examples/coredns/custom.yaml" in finding.cure
    kubectl(re.search("kubectl ([^`]*)", finding.cure)[1])
    assert list(check_cluster(None)) == []
    stored = json.loads(kubectl("-n kube-system get configmap coredns-custom -o json"))["data"]
    assert stored.keys() == {"clusterset.server", *own_keys}


def test_coredns_is_checked_under_the_names_of_rke2(dns_objects):
    dns_objects("rke2-coredns-rke2-coredns", ".:53 {\n kubernetes cluster.local\n}")
    [finding] = check_cluster(None)
    assert (finding.code, "HelmChartConfig" in finding.cure) == ("coredns_not_configured", True)
