"""Objects are recreated on a real API server, and ``doctor`` names what their users had set."""

import asyncio

import pytest

from testbed.objects import NODES, SERVICES

from .multicluster import by_name, imports_in, of_service
from .node_port_clusters import hub_and_edge, node_status

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(600)]
AFFINITY, ADDRESS = "replicator.dev/affinity", "replicator.dev/address"
SCHEME = "traefik.ingress.kubernetes.io/service.serversscheme"


async def annotate(cluster, path, query, key, value):
    [found] = await cluster.api.wait_for(path, bool, what=f"{query} exists", query=query)
    path += f"/{found['metadata']['name']}"
    await cluster.api.patch(path, {"metadata": {"annotations": {key: value}}})
    return path


async def test_doctor_names_lost_annotations_until_they_are_set_again(programs, crds, tmp_path):
    async with hub_and_edge(programs, crds, tmp_path) as (hub, edge):
        await asyncio.gather(hub.use(advertise="nodes"), edge.use())
        await hub.export("pay", annotations={"replicator.dev/health-service": "check"})
        await hub.deploy("cart")
        nodes = [one["metadata"]["name"] for one in (await hub.api.get(NODES))["items"]]
        settings = [
            (SERVICES, of_service("pay"), SCHEME, "https"),
            (SERVICES, by_name("check"), SCHEME, "https"),
            (imports_in(), by_name("pay"), AFFINITY, "local"),
        ]
        addresses = [
            (NODES, by_name(one), ADDRESS, f"100.64.0.{n}") for n, one in enumerate(nodes, 1)
        ]
        paths = [await annotate(hub, *one) for one in (*settings, *addresses)]
        await hub.doctor("hub", without=["annotation"])

        # As after a restore onto new Nodes, only the checkpoint knows the former objects.
        await hub.agent.stop()
        for path in paths:
            await hub.api.delete(path)
        await hub.api.create(NODES, {"metadata": {"name": "new"}} | node_status("172.18.0.9"))
        await hub.restart(advertise="nodes")
        await hub.api.delete(f"{SERVICES}/cart")
        await hub.deploy("cart", affinity="")
        status = await hub.doctor(
            f"annotate service {paths[0].rpartition('/')[2]} {SCHEME}=VALUE",
            f"annotate service check {SCHEME}=VALUE",
            f"annotate service cart {AFFINITY}=local replicator.dev/global=true",
            f"annotate node new {ADDRESS}=ADDRESS",
        )
        assert status == 0
        # The agent restores the policy of a ServiceImport itself.
        [recreated] = await hub.api.wait_for(
            imports_in(), bool, what="pay is imported", query=by_name("pay")
        )
        assert recreated["metadata"]["annotations"][AFFINITY] == "local"

        settings += [
            (NODES, by_name("new"), ADDRESS, "100.64.0.9"),
            (SERVICES, by_name("cart"), "replicator.dev/global", "true"),
            (SERVICES, by_name("cart"), AFFINITY, "none"),
        ]
        for one in settings:
            await annotate(hub, *one)
        await hub.doctor("hub", without=["annotation"])
