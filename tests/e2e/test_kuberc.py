"""Commands and the manual's scripts with a real kubectl whose kuberc changes its defaults."""

import asyncio
import json
import os
import re
import subprocess

import pytest
import pytest_asyncio
import yaml

from replicator.cli.console.cluster_access import AGENTS
from replicator.errors import UnreachableError
from replicator.lab.chaos.cluster import Cluster
from testbed.agent_programs import COMMAND, ROOT
from testbed.kube import build, tools
from testbed.kube.control_plane import ControlPlane
from testbed.objects import endpoint_slice, service

from .kubectl import kubectl, run
from .multicluster import apply_crds

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(300, func_only=True)]
SUGGESTED = {"apply": {"server-side": "true"}, "delete": {"interactive": "true"}}
"""The defaults that kubectl's manual suggests."""
UNUSUAL = {
    "apply": {"dry-run": "client"},
    "create": {"dry-run": "client"},
    "delete": {"dry-run": "server"},
    "get": {"output": "yaml", "show-labels": "true"},
    "config view": {"minify": "true"},
}


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def plane(programs, crds, run_folder):
    async with ControlPlane("kuberc", 31, programs, run_folder / "kuberc") as started:
        await apply_crds(started, crds)
        yield started


@pytest.fixture
def prefer(plane, monkeypatch, tmp_path):
    """Return a function that writes the user's kuberc."""
    monkeypatch.setenv("KUBECONFIG", str(plane.admin_kubeconfig))
    monkeypatch.setenv("REPLICATOR_E2E_CACHE", str(build.cache_folder().parent))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PATH", str(tools.kubectl().parent), prepend=os.pathsep)
    monkeypatch.delenv("KUBERC", raising=False)
    (tmp_path / ".kube").mkdir()

    def write(flags_by_command, version="v1beta1"):
        defaults = [
            {"command": command, "options": [{"name": n, "default": d} for n, d in flags.items()]}
            for command, flags in flags_by_command.items()
        ]
        preference = {"apiVersion": f"kubectl.config.k8s.io/{version}", "kind": "Preference"}
        preference["defaults"] = defaults
        (tmp_path / ".kube" / "kuberc").write_text(yaml.safe_dump(preference))

    return write


def names(kind):
    return kubectl(f"get {kind} -o name --show-labels=false").split()


@pytest.fixture
def agents(prefer, monkeypatch, name):
    """A cluster with a leader's and a standby's pod, in which no agent runs."""

    class WithoutAgent:
        def status(self):
            return {"agent": {"cluster": "east"}}

    kubectl(f"create namespace {name}")
    for role in ("leader", "standby"):
        kubectl(f"run {role} -n {name} --image=agent --labels={AGENTS},replicator.dev/role={role}")
    monkeypatch.setattr(Cluster, "_reach", lambda _: WithoutAgent())
    return lambda: Cluster("e2e", name)


def kill_leader(cluster):
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        runner.run(cluster.kill(all_of_them=False))


@pytest.mark.parametrize("defaults", [SUGGESTED, UNUSUAL], ids=["suggested", "unusual"])
def test_chaos_kills_the_leader_and_removes_its_namespace(agents, prefer, name, defaults):
    prefer(defaults)
    cluster = agents()
    kill_leader(cluster)
    assert names(f"pods -n {name}") == ["pod/standby"]
    config_map = {"apiVersion": "v1", "kind": "ConfigMap"}
    cluster.make(f"{name}-run", [config_map | {"metadata": {"name": "a", "namespace": name}}])
    assert f"namespace/{name}-run" in names("namespaces")
    cluster.remove()
    assert f"namespace/{name}-run" not in names("namespaces")


@pytest.mark.parametrize("flag", ["--interactive", "--dry-run=client"])
def test_chaos_fails_if_a_wrapper_keeps_kubectl_from_deleting(agents, monkeypatch, tmp_path, flag):
    wrapper = tmp_path / "bin" / "kubectl"
    wrapper.parent.mkdir()
    wrapper.write_text(
        f'#!/bin/sh\ncase "$*" in *delete*) set -- "$@" {flag} ;; esac\n'
        f'exec {tools.kubectl()} "$@" </dev/null\n'
    )
    wrapper.chmod(0o755)
    monkeypatch.setenv("PATH", str(wrapper.parent), prepend=os.pathsep)
    with pytest.raises(UnreachableError, match="kubectl"):
        kill_leader(agents())


@pytest.mark.parametrize(
    ("release", "version"),
    [(tools.KUBECTL, "v1beta1"), (tools.KUBECTL, "v9"), ("1.30.3", "v1beta1")],
    ids=["unusual-defaults", "newer-file", "older-kubectl"],
)
def test_join_stores_the_certificate(prefer, monkeypatch, tmp_path, name, release, version):
    directory = build.conda_install(f"kubernetes-client={release}")
    monkeypatch.setenv("PATH", str(directory), prepend=os.pathsep)
    prefer(UNUSUAL, version)
    mesh = tmp_path / "mesh"
    run(*COMMAND, "init", mesh, "--clusterset=prod", "--cluster=east=127.0.0.1:1")
    run(*COMMAND, "join", mesh, "--context=east=e2e", "--namespace", name)
    assert names(f"secrets -n {name}") == ["secret/replicator-tls"]


def test_the_manuals_steps_delete_the_written_objects_and_the_namespace(prefer, name):
    kubectl(f"create namespace {name}")
    kubectl("create namespace replicator-system")
    written = endpoint_slice("cart", "cart", [])
    written["metadata"]["labels"]["endpointslice.kubernetes.io/managed-by"] = "crdt-replicator"
    companion = service("cart-nodes")
    companion["metadata"]["labels"] = {"replicator.dev/companion": "nodes"}
    objects = [
        written | {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice"},
        companion | {"apiVersion": "v1", "kind": "Service"},
    ]
    for import_name in ("a", "b", "c", "foreign"):
        annotations = {} if import_name == "foreign" else {"replicator.dev/exported": "{}"}
        objects.append(
            {
                "apiVersion": "multicluster.x-k8s.io/v1beta1",
                "kind": "ServiceImport",
                "metadata": {"name": import_name, "annotations": annotations},
                "spec": {"type": "Headless", "ports": []},
            }
        )
    kubectl(f"create -n {name} -f -", {"apiVersion": "v1", "kind": "List", "items": objects})
    prefer(SUGGESTED | {"get": {"output": "wide"}})
    page = (ROOT / "docs/operations/uninstall.md").read_text()
    blocks = re.findall(r"```sh\n(kubectl.*?)```", page, re.DOTALL)

    def shell(script):
        return subprocess.check_output(
            ["bash", "-e", "-c", script],  # noqa: S607
            env=os.environ | {"CLUSTER": "e2e"},
            stdin=subprocess.DEVNULL,
            text=True,
        )

    shell("".join(blocks))
    remaining = json.loads(kubectl(f"get serviceimports,services,endpointslices -n {name} -o json"))
    assert [manifest["metadata"]["name"] for manifest in remaining["items"]] == ["foreign"]
    assert "namespace/replicator-system" not in names("namespaces")
