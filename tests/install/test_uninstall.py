"""``helm uninstall`` leaves no route behind, and nothing else removes one."""

import json
import re
import subprocess
import sys

import pytest

from testbed.install import workload
from testbed.install.clusters import IMAGE, NAMESPACE, READY, ROOT
from testbed.install.load import FAILED
from testbed.install.traffic import sending
from testbed.install.workload import HEALTHY, SCOPE, service
from testbed.kube.tools import helm
from testbed.waiting import wait_for

from .declared import declared

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

CHART = str(ROOT / "deploy/chart")
HOOK = "--selector=app.kubernetes.io/name=crdt-replicator-cleanup"
HOOK_KINDS = "jobs,serviceaccounts,roles,rolebindings,clusterroles,clusterrolebindings"
FOREIGN_SLICE = {
    "apiVersion": "discovery.k8s.io/v1",
    "kind": "EndpointSlice",
    "metadata": {
        "name": "foreign-west",
        "namespace": workload.NAMESPACE,
        "labels": {
            "endpointslice.kubernetes.io/managed-by": "another-tool",
            "multicluster.kubernetes.io/service-name": "foreign",
            "multicluster.kubernetes.io/source-cluster": "west",
        },
    },
    "addressType": "IPv4",
    "endpoints": [],
}
FOREIGN_IMPORT = {
    "apiVersion": "multicluster.x-k8s.io/v1beta1",
    "kind": "ServiceImport",
    "metadata": {"name": "foreign", "namespace": workload.NAMESPACE},
    "spec": {"type": "Headless", "ports": []},
}


def objects(cluster):
    """Return the UIDs of the workload's Services, slices and imports, by ``KIND/NAME``."""
    listed = cluster.kubectl(SCOPE, "get", "services,endpointslices,serviceimports", "-ojson")
    return {
        f"{manifest['kind']}/{manifest['metadata']['name']}": manifest["metadata"]["uid"]
        for manifest in json.loads(listed)["items"]
    }


def is_written_by_agents(name):
    """Judge by name, which the clean-up does not."""
    return name == "ServiceImport/imported" or any(
        part in name for part in ("crdt-replicator", "/derived-", "/checked-health")
    )


def run_helm(cluster, *words, major=3, namespace=NAMESPACE):
    """Run Helm without ``--wait``, and return its exit status and all its output."""
    where = f"--kubeconfig={cluster.kubeconfig}", f"--kube-context={cluster.name}"
    command = [helm(major), *words, *where, f"--namespace={namespace}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    sys.stdout.write(done.stderr)
    return done.returncode, done.stdout + done.stderr


def hook_objects(cluster):
    return cluster.agents("get", HOOK_KINDS, HOOK, "--output=name").split()


def releases(cluster, namespace=NAMESPACE):
    """Return the names of the releases in any state."""
    selector = "--selector=owner=helm"
    names = "--output=jsonpath={.items[*].metadata.labels.name}"
    return cluster.kubectl(f"--namespace={namespace}", "get", "secrets", selector, names).split()


def install_trial(cluster, *options):
    """Install a second release with a canary. Its agents never start, for lack of a certificate."""
    values = (
        f"--values={cluster.values}",
        f"--set=image.repository={IMAGE},peerService.type=ClusterIP,peerService.nodePort=0",
        f"--set=config.target.mode=shadow,config.target.canary={{{workload.NAMESPACE}}}",
    )
    status, _ = run_helm(cluster, "install", "trial", CHART, *values, *options, namespace="default")
    assert status == 0


@pytest.fixture
def populated(east):
    """East with every kind of object that agents write, beside another tool's."""
    checked = service("checked", "web", {"global": "true", "health-service": "checked-health"})
    with declared(east, checked, FOREIGN_SLICE, FOREIGN_IMPORT):
        with sending(east, HEALTHY) as traffic:
            traffic.settles(HEALTHY)
        wait_for(lambda: "Service/checked-health" in objects(east), "the companion")
        yield east
        east.agents("delete", HOOK_KINDS, HOOK)
        east.install()
        east.wait_for_agents()


@pytest.mark.parametrize("major", [3, 4])
def test_an_uninstall_removes_every_route_and_nothing_else(populated, major):
    east = populated
    before = objects(east)
    kept = {name: uid for name, uid in before.items() if not is_written_by_agents(name)}
    assert {name.partition("/")[0] for name in before.keys() - kept.keys()} == {
        "EndpointSlice",
        "Service",
        "ServiceImport",
    }

    with sending(east, HEALTHY) as traffic, traffic.stays({"local": {"east"}}):
        assert run_helm(east, "uninstall", "replicator", major=major)[0] == 0
        traffic.settles({"spread": {"east"}, "remote": {FAILED}, "imported": {FAILED}})

    assert objects(east) == kept
    assert hook_objects(east) == []


def test_upgrades_rollbacks_applied_charts_and_other_releases_remove_nothing(populated, tmp_path):
    east = populated
    before = objects(east)
    values = f"--values={east.values}", *east.helm_options, f"--set=image.repository={IMAGE}"

    east.install("--set=dashboard=true")
    east.helm("rollback", "replicator")

    # Argo CD would not apply the hook during a sync. A pipeline that uses kubectl does.
    kinds = "--api-versions=apiextensions.k8s.io/v1/CustomResourceDefinition"
    only_hook = "--show-only=templates/cleanup.yaml"
    rendered = tmp_path / "hook.yaml"
    rendered.write_text(east.helm("template", "replicator", CHART, *values, kinds, only_hook))
    east.kubectl("apply", f"--filename={rendered}")
    east.agents("wait", "jobs", HOOK, "--for=condition=Complete", f"--timeout={READY}")
    east.kubectl("delete", f"--filename={rendered}")

    install_trial(east)
    assert run_helm(east, "uninstall", "trial", namespace="default")[0] == 0

    assert objects(east) == before


def test_keep_on_uninstall_lets_a_reinstall_interrupt_nobody(populated):
    east = populated
    east.install("--set=keepOnUninstall=true")
    before = objects(east)
    with sending(east, HEALTHY) as traffic, traffic.lossless():
        east.helm("uninstall", "replicator", "--cascade=foreground")
        assert objects(east) == before
        east.install()
        traffic.settles(HEALTHY)


def test_a_reinstall_after_a_failed_upgrade_interrupts_nobody(populated):
    east = populated
    before = objects(east)
    refused = "--reuse-values", "--set=peerService.type=NodePort,peerService.nodePort=1"
    with sending(east, HEALTHY) as traffic, traffic.lossless():
        assert run_helm(east, "upgrade", "replicator", CHART, *refused)[0] == 1
        status, output = run_helm(east, "uninstall", "replicator", "--wait")
        assert status == 0
        assert "Kept all routes" in output
        assert objects(east) == before
        east.install()
        traffic.settles(HEALTHY)


@pytest.mark.parametrize("major", [3, 4])
def test_a_blocked_clean_up_names_what_is_left_and_frees_the_release(populated, major):
    east = populated
    held = min(name for name in objects(east) if name.startswith("EndpointSlice/remote.crdt"))

    def set_finalizers(*finalizers):
        patch = json.dumps({"metadata": {"finalizers": finalizers}})
        east.kubectl(SCOPE, "patch", held, "--type=merge", f"--patch={patch}")

    set_finalizers("testbed.example/hold")
    try:
        status, output = run_helm(east, "uninstall", "replicator", major=major)
        left = list(filter(is_written_by_agents, objects(east)))
    finally:
        set_finalizers()

    assert status == 1
    assert left == [held]
    assert f"{held.partition('/')[2]}: it waits for the finalizers testbed.example/hold" in output
    assert releases(east) == []
    [job] = hook_objects(east)
    assert job.startswith("job.batch/replicator-cleanup-")


def test_an_image_that_cannot_be_pulled_fails_the_clean_up_and_frees_the_release(east):
    install_trial(east, "--set=image.tag=missing,image.pullPolicy=Never")

    status, output = run_helm(east, "uninstall", "trial", namespace="default")

    description = east.kubectl("--namespace=default", "describe", "jobs", HOOK)
    east.kubectl("--namespace=default", "delete", "jobs", HOOK)
    assert status == 1
    assert re.search(r"trial-cleanup-\w+ failed: DeadlineExceeded", output)
    assert "all of them are left" in " ".join(description.split())
    assert releases(east, "default") == []
    assert hook_objects(east) == []
