"""Installation with Helm 3 and 4 into a real API server that may already have the MCS CRDs."""

import json
import os
import shutil
import subprocess

import pytest
import pytest_asyncio
import yaml

from replicator.cli.console.cluster_checks import check_addresses, check_cluster
from replicator.cli.main import main
from testbed.kube import tools
from testbed.kube.control_plane import ControlPlane
from testbed.kube.crds import multicluster_crds
from tests.compat.releases import COMMITS, PREVIOUS

from .chart import CHART, DEPLOY, EXAMPLE
from .kubectl import crd_state, kubectl, run
from .multicluster import remove_crds

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(300, func_only=True)]

UNINSTALL = "uninstall", "replicator", "--no-hooks"  # No kubelet would run the clean-up's pod.


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def plane(programs, run_folder):
    async with ControlPlane("installation", 20, programs, run_folder / "installation") as started:
        yield started


@pytest_asyncio.fixture(autouse=True, loop_scope="session")
async def cluster_without_crds(plane, monkeypatch, tmp_path):
    monkeypatch.setenv("KUBECONFIG", str(plane.admin_kubeconfig))
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path / "cache"))
    monkeypatch.setenv("PATH", str(tools.kubectl().parent), prepend=os.pathsep)
    await remove_crds(plane)


@pytest.fixture(params=[pytest.param(3, marks=pytest.mark.slow), 4], ids=["helm3", "helm4"])
def helm(request, name):
    kubectl(f"create namespace {name}")
    return lambda *arguments: run(tools.helm(request.param), *arguments, "--namespace", name)


@pytest.mark.covers("PM35")
def test_the_checkpoint_survives_an_uninstall(helm, name):
    helm("upgrade", "--install", "replicator", CHART, "--values", EXAMPLE, "--set=config.cluster=a")
    agent = f"-n {name} --as=system:serviceaccount:{name}:replicator"
    kubectl(f"create configmap replicator-a-state --from-literal=drain=west {agent}")
    helm(*UNINSTALL)
    assert "west" in kubectl(f"get configmap replicator-a-state -n {name} -o json")


def test_missing_crds_are_created_and_then_left_alone(helm):
    helm("upgrade", "--install", "replicator", CHART, "--values", EXAMPLE)
    assert list(check_cluster(None)) == []
    kubectl("label crds --all --overwrite multicluster.x-k8s.io/release-version=v9.0.0")
    before = crd_state()
    helm("upgrade", "--install", "replicator", CHART, "--values", EXAMPLE)
    helm("rollback", "replicator", "1")
    helm(*UNINSTALL)
    assert crd_state() == before


@pytest.mark.parametrize("owner", ["kubectl", "helm"])
def test_crds_of_another_tool_are_never_changed(helm, owner):
    for path in multicluster_crds("0.4.1"):
        run("kubectl", "apply", "--server-side", f"--field-manager={owner}", "-f", path)
    before = crd_state()
    helm("upgrade", "--install", "replicator", CHART, "--values", EXAMPLE)
    helm(*UNINSTALL)
    assert crd_state() == before
    assert [finding.code for finding in check_cluster(None)] == ["crd_outdated"] * 2


@pytest.mark.slow
def test_upgrade_reuses_the_values_of_the_previous_chart(helm, name, tmp_path):
    archive = ["git", "archive", "-o", tmp_path / "old.tar", COMMITS[PREVIOUS], "deploy/chart"]
    if subprocess.run(archive, cwd=DEPLOY.parent, check=False).returncode:
        pytest.skip("this checkout lacks the history of the previous release")
    run("tar", "-xf", tmp_path / "old.tar", "-C", tmp_path)
    previous = tmp_path / "deploy" / "chart"
    helm("install", "replicator", previous, "--values", EXAMPLE, "--set=networkPolicy=true")
    before = crd_state()
    helm("upgrade", "replicator", CHART, "--reuse-values")
    upgraded = kubectl(f"get deployment,poddisruptionbudget replicator -n {name} -o json")
    for addition in ("podAntiAffinity", "startupProbe", "AlwaysAllow"):
        assert addition in upgraded
    agent = f"-n {name} --as=system:serviceaccount:{name}:replicator"
    kubectl(f"create configmap replicator-east-state {agent}")
    kubectl(f"auth can-i update configmap/replicator-east-state {agent}")
    with pytest.raises(AssertionError, match="Forbidden"):
        kubectl(f"get configmap replicator {agent}")
    helm("rollback", "replicator", "1")
    assert crd_state() == before


@pytest.mark.slow
def test_the_chart_works_as_an_aliased_conditional_subchart(helm, name, tmp_path):
    parent = tmp_path / "platform"
    shutil.copytree(CHART, parent / "charts" / "crdt-replicator")
    child = {"name": "crdt-replicator", "version": "*", "alias": "mcs", "condition": "mcs.enabled"}
    about = {"apiVersion": "v2", "name": "platform", "version": "1.0.0", "dependencies": [child]}
    values = yaml.safe_load(EXAMPLE.read_bytes()) | {"enabled": True, "fullnameOverride": "agents"}
    (parent / "Chart.yaml").write_text(json.dumps(about))
    (parent / "values.yaml").write_text(json.dumps({"mcs": values, "global": {"team": "a"}}))
    (parent / "templates").mkdir()
    (parent / "templates" / "_helpers.tpl").write_text('{{ define "labels" }}app: other{{ end }}')
    helm("install", "platform", parent)
    spec = json.loads(kubectl(f"get deployment agents -n {name} -o json"))["spec"]
    assert "app" not in spec["selector"]["matchLabels"]
    assert spec["template"]["metadata"]["labels"]["replicator.dev/agent"] == "true"
    assert len(crd_state()) == 2


def test_join_leaves_no_private_key_in_an_annotation(name, tmp_path):
    assert main(["init", str(tmp_path), "--clusterset=prod", "--cluster=east=127.0.0.1:7443"]) == 0
    kubectl(f"create namespace {name}")
    kubectl(
        f"create secret generic replicator-tls -n {name} --save-config --from-literal=tls.key=a"
    )
    assert main(["join", str(tmp_path), "--context=east=e2e", "-n", name, "--operator"]) == 0
    secrets = json.loads(kubectl(f"get secrets -n {name} -o json"))["items"]
    assert [len(secret["data"]) for secret in secrets] == [3, 3]
    assert not any(secret["metadata"].get("annotations") for secret in secrets)


@pytest.mark.slow
def test_doctors_coredns_findings_clear_once_their_fixes_are_applied():
    kubectl("create --filename deploy/chart/files/crds")
    crd_state()
    cart = {"apiVersion": "multicluster.x-k8s.io/v1beta1", "kind": "ServiceImport"}
    cart |= {"metadata": {"name": "cart"}, "spec": {"type": "Headless", "ports": []}}
    kubectl("create -f -", cart)
    kubectl("-n kube-system create deployment coredns --image=coredns:v1.11.3")
    kubectl("-n kube-system create configmap coredns --from-literal=Corefile=kubernetes")
    codes = {finding.code for finding in check_cluster(None)}
    assert codes == {"coredns_not_configured", "coredns_outdated", "coredns_forbidden"}

    kubectl("-n kube-system set image deployment/coredns coredns=coredns:v1.12.2")
    kubectl("create clusterrole dns --verb=list,watch --resource=serviceimports")
    kubectl("create clusterrolebinding dns --clusterrole=dns --serviceaccount=kube-system:default")
    corefile = "kubernetes cluster.local clusterset.local {\n multicluster clusterset.local\n}"
    patch = json.dumps({"data": {"Corefile": corefile}})
    kubectl(f"-n kube-system patch configmap coredns -p '{patch}'")
    assert list(check_cluster(None)) == []


@pytest.mark.slow
def test_join_and_doctor_report_overlaps_with_the_pod_cidrs_of_nodes(name, tmp_path, capsys):
    spec = {"podCIDRs": ["10.244.0.0/24", "fd00:10:244::/64"]}
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "spec": spec}
    kubectl("create --filename=-", node)
    context, mesh = kubectl("config current-context").strip(), str(tmp_path / "mesh")
    assert main(["init", mesh, "--clusterset=prod", "--cluster=a=a:1", "--cluster=b=b:1"]) == 0
    for member in "ab":  # With a namespace each, one API server stands in for both clusters.
        assert main(["join", mesh, f"--context={member}={context}", "-n", member]) == 0
    assert "a and b overlap (10.244.0.0/24, fd00:10:244::/64)" in capsys.readouterr().err
    (finding,) = check_addresses(context, "a", [{"tag": "b:1", "address": "fd00:10:244::9"}])
    assert (finding.code, finding.exit_status) == ("addresses_overlap", 1)
    kubectl(f"delete node {name}")
