"""The oldest and the usual kubectl, behind a proxy with a path and with a login plugin.

``tests/replicator/cli/test_kubectl_process.py`` covers port-forwards, which need a kubelet.
"""

import asyncio
import json
import os

import pytest
import yaml

from replicator.cli.console import policy_check
from replicator.cli.console.address_ranges import read_ranges
from replicator.cli.console.cluster_checks import check_addresses
from replicator.lab.chaos.cluster import Cluster
from testbed.kube import build, tools
from tests.replicator.cli.command import run
from tests.support.kubeconfigs import named_default
from tests.support.login import PROMPT, after_login, waiting_login

from .cluster_proxy import cluster_proxy
from .kubectl import kubectl

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(300, func_only=True)]
OWN, MANAGED = "10.91.0.0/24", "10.92.0.0/24"


@pytest.fixture(params=["1.30.3", "1.33.4", tools.KUBECTL])
def use(request, monkeypatch, tmp_path):
    """Select a kubectl, and return a function that sets the kubeconfig of the context east."""
    folder = build.conda_install(f"kubernetes-client={request.param}")
    monkeypatch.setenv("PATH", str(folder), prepend=os.pathsep)
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path / "cache"))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))

    def write(cluster, user):
        config = {"clusters": [{"cluster": cluster}], "users": [{"user": user}]}
        (tmp_path / "kubeconfig").write_text(json.dumps(named_default(config, context="east")))

    return write


@pytest.fixture
def proxied(planes, use, tmp_path, name):
    """The proxy's own cluster and east each have a Node of this name, with another pod CIDR."""
    admins = {OWN: planes["a"].admin_kubeconfig, MANAGED: planes["b"].admin_kubeconfig}
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}}
    for cidr, admin in admins.items():
        kubectl(f"--kubeconfig={admin} create --filename=-", node | {"spec": {"podCIDR": cidr}})
    with cluster_proxy(planes["a"], planes["b"], tmp_path / "pki") as cluster:
        use(cluster, {"token": "any"})
        yield
    for admin in admins.values():
        kubectl(f"--kubeconfig={admin} delete node {name}")


@pytest.mark.usefixtures("proxied")
def test_the_checks_read_the_cluster_behind_a_proxy_and_not_the_proxys_own(planes):
    for context in ("east", None):
        ranges = read_ranges(context)
        assert ranges.unread == []
        assert {MANAGED, OWN}.intersection(ranges.pod_cidrs) == {MANAGED}
    assert list(check_addresses("east", "east", [{"tag": "west:1", "address": "10.91.0.5"}])) == []
    direct = f"--kubeconfig={planes['b'].admin_kubeconfig} get namespace kube-system"
    uids = {one["metadata"]["uid"] for one in policy_check._objects("east", "namespaces")}
    assert kubectl(f"{direct} -o jsonpath={{.metadata.uid}}") in uids


@pytest.mark.usefixtures("proxied")
def test_a_chaos_run_reaches_the_cluster_behind_a_proxy(monkeypatch, tmp_path_factory, name):
    class WithoutAgent:
        def status(self):
            return {"agent": {"cluster": "east"}}

    async def node():
        try:
            await cluster.open(tmp_path_factory.mktemp("s") / "socket")
            return await cluster.ask("GET", f"/api/v1/nodes/{name}")
        finally:
            await cluster.close()

    monkeypatch.setattr(Cluster, "_reach", lambda _: WithoutAgent())
    cluster = Cluster("east", "default")
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        assert runner.run(node())["spec"]["podCIDR"] == MANAGED


def test_join_shows_the_prompt_of_a_credential_plugin(planes, use, tmp_path, capsys, name):
    admin = yaml.safe_load(planes["a"].admin_kubeconfig.read_text())
    about = {"apiVersion": "client.authentication.k8s.io/v1"}
    credential = about | {"kind": "ExecCredential", "status": admin["users"][0]["user"]}
    script = f"{waiting_login(tmp_path)}; echo '{json.dumps(credential)}'"
    plugin = about | {"command": "sh", "args": ["-c", script], "interactiveMode": "IfAvailable"}
    use(admin["clusters"][0]["cluster"], {"exec": plugin})
    mesh = tmp_path / "mesh"
    assert run(capsys, "init", mesh, "--clusterset=prod", "--cluster=east=127.0.0.1:1").status == 0
    done = after_login(tmp_path, "join", mesh, "--context=east", "-n", name)
    assert (done.status, done.err.count(PROMPT)) == (0, 1)
    assert "east: stored the certificate" in done.out
