"""Agents with the chart's RBAC, in clusters where `helm template` output is applied server-side.

Probes are off and there are no nodes, so nothing connects to the invented addresses.
"""

import asyncio
import os
import subprocess
from base64 import b64decode
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio

from replicator.cli.console import policy_check
from replicator.dataplane.connections.dispatcher import TIMERS_KEY
from replicator.dataplane.node_agent import orders
from replicator.dataplane.node_agent.report import TOKEN_KEY
from testbed.agent_programs import Agents, change_config
from testbed.kube import tools
from testbed.kube.control_plane import ControlPlane
from testbed.objects import (
    NAMESPACE,
    SERVICE_LABEL,
    SERVICES,
    SLICES,
    imported,
    offer,
    service,
    versions,
)
from testbed.waiting import eventually

from .chart import render
from .multicluster import by_name
from .node_port_clusters import SYSTEM, entries
from .operator_commands import command

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.timeout(300, func_only=True),
]
CONFIG_MAPS = f"/api/v1/namespaces/{SYSTEM}/configmaps"
DEPLOYMENT = f"/apis/apps/v1/namespaces/{SYSTEM}/deployments/replicator"
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
CONNECTIONS = "replicator-connections"
ADDRESSES = {"a": "10.1.0.1", "b": "10.2.0.1"}
READY, FALLBACK, OFF = "rs", "st", ""
SCHEMA = {"openAPIV3Schema": {"type": "object"}}
CILIUM_CRD = {
    "metadata": {"name": "ciliumnodes.cilium.io"},
    "spec": {
        "group": "cilium.io",
        "scope": "Cluster",
        "names": {"plural": "ciliumnodes", "kind": "CiliumNode"},
        "versions": [{"name": "v2", "served": True, "storage": True, "schema": SCHEMA}],
    },
}


async def sync(plane, *values):
    """Render the chart and apply it, overriding other field managers as GitOps tools do."""
    values = f"config.cluster={plane.name}", "nodeAgent.enabled=true", *values
    manifests = await asyncio.to_thread(render, ",".join(values))
    cache = plane.admin_kubeconfig.with_name("kubectl-cache")
    kubectl = tools.kubectl(), f"--kubeconfig={plane.admin_kubeconfig}", f"--cache-dir={cache}"
    apply = "apply", "--server-side", "--force-conflicts", "--field-manager=gitops", "--filename=-"
    await asyncio.to_thread(
        subprocess.run, [*kubectl, *apply], input=manifests, text=True, check=True
    )


class Installation:
    """Clusters a and b. The tests observe a."""

    def __init__(self, planes, agent, folder):
        self.planes, self.agent, self.folder = planes, agent, folder
        self.api = planes["a"].admin

    async def export(self, name, affinity):
        for cluster, plane in self.planes.items():
            await plane.admin.create(SERVICES, service(name, affinity=affinity))
            await offer(plane.admin, name, {ADDRESSES[cluster]: True})

    async def remote_slices(self, name, conditions):
        """Wait until b's endpoint has these conditions, and return the versions of its slices."""
        slices = await self.api.wait_for(
            SLICES,
            lambda found: entries(found) == {ADDRESSES["b"]: conditions},
            what=f"the remote endpoint of {name} has the conditions {conditions!r}",
            query=imported(SERVICE_LABEL, name, "b"),
            seconds=90,
        )
        return versions(slices)

    async def restart(self, fallback):
        await self.agent.stop()
        target = {"fallback": fallback, "node_agents": CONNECTIONS}
        change_config(self.folder / "a" / "agent.yaml", {"target": target})
        await self.agent.start()

    async def doctor_reports(self, code):
        while code not in (done := await command(self.folder, "doctor")).stdout:  # noqa: ASYNC110 - another process
            await asyncio.sleep(0.5)
        return done


@pytest_asyncio.fixture(loop_scope="session")
async def installation(programs, tmp_path):
    async with AsyncExitStack() as stack:
        planes, kubeconfigs = {}, {}
        for index, name in enumerate(ADDRESSES):
            plane = planes[name] = ControlPlane(name, index, programs, tmp_path / name)
            await stack.enter_async_context(plane)
            await asyncio.gather(*map(plane.create_namespace, (NAMESPACE, SYSTEM)))
            await sync(plane)
            kubeconfigs[name] = await plane.service_account_kubeconfig(SYSTEM, "replicator")
        folder, target = tmp_path / "agents", {"fallback": "auto", "node_agents": CONNECTIONS}
        agents = Agents(kubeconfigs, folder, export="all", target=target)
        yield Installation(planes, (await stack.enter_async_context(agents))["a"], folder)


def closings(config_map):
    """Return the orders, the running delays and the node agents' token, without renewal times."""
    data = {key: b64decode(text) for key, text in config_map.get("binaryData", {}).items()}
    return orders.decode(data).orders, data.get(TIMERS_KEY), data.get(TOKEN_KEY)


async def test_repeated_syncs_disturb_neither_a_drain_nor_a_closing(installation):
    api, delays = installation.api, {"later": "1h", "now": "1s"}
    for name, delay in delays.items():
        await installation.export(name, "none")
        await installation.remote_slices(name, READY)
        options = f"--service=shop/{name}", f"--close-connections-after={delay}"
        done = await command(installation.folder, "drain", "b", *options)
        assert done.returncode == 0, done.stderr
        await installation.remote_slices(name, OFF)
    await api.wait_for(
        CONFIG_MAPS,
        lambda found: [order.target.service for order in closings(found[0])[0]] == ["now"],
        what="one closing is due",
        query=by_name(CONNECTIONS),
    )

    async def state():
        slices = [await installation.remote_slices(name, OFF) for name in delays]
        pods = (await api.get(DEPLOYMENT))["spec"]["template"]
        return slices, pods, closings(await api.get(f"{CONFIG_MAPS}/{CONNECTIONS}"))

    before = await state()
    await sync(installation.planes["a"])
    assert await state() == before

    await installation.agent.kill()  # A running agent could repair damage before it is seen.
    checkpoint = await api.get(f"{CONFIG_MAPS}/replicator-a-state")
    for replicas in (2, 3):
        await sync(installation.planes["a"], f"replicas={replicas}")
        assert await state() == before
    assert await api.get(f"{CONFIG_MAPS}/replicator-a-state") == checkpoint
    # Argo CD can prune by this label.
    assert "app.kubernetes.io/instance" not in checkpoint["metadata"].get("labels", {})


async def test_automatic_fallback_survives_forbidden_discovery_and_ends_with_cilium(installation):
    api = installation.api
    await installation.export("cart", "local")
    written = await installation.remote_slices("cart", FALLBACK)

    role = "/apis/rbac.authorization.k8s.io/v1/clusterroles/system:discovery"
    rules = (await api.get(role))["rules"]
    await api.patch(role, {"rules": []})
    await installation.restart(fallback="auto")
    await installation.doctor_reports("fallback_undecided")
    await installation.export("marker", "none")
    await installation.remote_slices("marker", READY)
    assert await installation.remote_slices("cart", FALLBACK) == written

    await api.create(CRDS, CILIUM_CRD)
    await api.patch(role, {"rules": rules})
    await installation.remote_slices("cart", OFF)

    await installation.restart(fallback=True)
    await installation.remote_slices("cart", FALLBACK)
    assert "1.18.15" in (await installation.doctor_reports("fallback_on_cilium")).stdout


def crd(name, version):
    plural, _, group = name.partition(".")
    approval = {"api-approved.kubernetes.io": "unapproved, for a test"}
    spec = {
        "group": group,
        "scope": "Cluster",
        "names": {"plural": plural, "kind": plural.title()[:-1]},
        "versions": [{"name": version, "served": True, "storage": True, "schema": SCHEMA}],
    }
    return {"metadata": {"name": name, "annotations": approval}, "spec": spec}


async def test_calico_and_other_policy_kinds_are_discovered_without_further_rbac(
    installation, monkeypatch
):
    api = installation.api
    await installation.export("cart", "local")
    await api.create(CRDS, crd("felixconfigurations.crd.projectcalico.org", "v1"))
    await api.create(CRDS, crd("tracingpolicies.cilium.io", "v1alpha1"))
    await installation.restart(fallback="auto")
    await installation.doctor_reports("fallback_on_calico")
    await installation.remote_slices("cart", FALLBACK)

    kubeconfig = await installation.planes["a"].service_account_kubeconfig(SYSTEM, "replicator")
    monkeypatch.setenv("KUBECONFIG", str(kubeconfig))
    monkeypatch.setenv("PATH", str(tools.kubectl().parent), prepend=os.pathsep)
    assert policy_check._unread_kinds(None) == ()
    kinds = {
        "adminnetworkpolicies.policy.networking.k8s.io": "v1alpha1",
        "ciliumnetworkpolicies.cilium.io": "v2",
        "clusternetworkpolicies.crd.antrea.io": "v1beta1",
        "clusternetworkpolicies.policy.networking.k8s.io": "v1alpha2",
        "globalnetworkpolicies.crd.projectcalico.org": "v1",
    }
    for name, version in kinds.items():
        await api.create(CRDS, crd(name, version))
    await eventually(lambda: policy_check._unread_kinds(None) == tuple(kinds))
