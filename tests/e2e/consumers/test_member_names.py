"""Members keep their names when pods move between three clusters, and other pods follow drains."""

import asyncio
import re
import shlex
import subprocess
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio

from testbed.kube import tools
from testbed.objects import NAMESPACE, PODS, SERVICE_LABEL, SERVICES, SLICES
from testbed.waiting import eventually
from tests.e2e.multicluster import of_service

from .cluster import EVENTS
from .probed_pods import cut_off, probing

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.asyncio(loop_scope="session")]
FJORD, MESA, TUNDRA = "10.20.0.1", "10.40.0.1", "10.60.0.1"


@pytest_asyncio.fixture(loop_scope="session")
async def peers(clusters, name):
    for cluster in clusters:
        annotations = {"replicator.dev/hostnames": "true"}
        await cluster.deploy(name, affinity="none", annotations=annotations, clusterIP="None")
    return clusters


async def has_name(cluster, service, hostname, *addresses):
    def named(slices):
        entries = (entry for one in slices for entry in one["endpoints"] or ())
        ready = (entry for entry in entries if entry["conditions"]["ready"])
        return {entry["addresses"][0] for entry in ready if entry.get("hostname") == hostname}

    await cluster.api.wait_for(
        SLICES,
        lambda found: named(found) == set(addresses),
        what=f"{hostname} is {addresses} in {cluster.plane.name}",
        query={"labelSelector": f"{SERVICE_LABEL}={service}"},
        seconds=60,
    )


async def test_the_remaining_pod_gets_its_name_after_its_twins_change_their_ordinals(peers, name):
    _, mesa, tundra = peers
    for cluster, address in zip(peers, (FJORD, MESA, TUNDRA), strict=True):
        await cluster.start_pod(name, 0, address)
    for cluster in peers:
        await cluster.event(name, "HostnameClash")
    for cluster, ordinal, address in ((mesa, 1, "10.40.0.2"), (tundra, 2, "10.60.0.2")):
        await cluster.start_pod(name, ordinal, address)
        await cluster.api.delete(f"{PODS}/{name}-0")
    for cluster in peers:
        await has_name(cluster, name, "member-0", FJORD)
    await mesa.doctor(without=["member-0"])


async def test_a_pod_that_moves_while_its_agent_restarts_keeps_its_name(peers, name):
    fjord, mesa, tundra = peers
    await mesa.start_pod(name, 2, MESA)
    await has_name(fjord, name, "member-2", MESA)
    await mesa.agent.stop()
    await mesa.api.delete(f"{PODS}/{name}-2")
    await tundra.start_pod(name, 2, TUNDRA)
    await fjord.routes(name, MESA, TUNDRA)
    await mesa.agent.start()
    await has_name(fjord, name, "member-2", TUNDRA)


async def test_a_member_that_is_restored_from_a_drained_cluster_gets_its_name(peers, name):
    fjord, mesa, tundra = peers
    await mesa.start_pod(name, 1, MESA)
    await has_name(fjord, name, "member-1", MESA)
    await mesa.agent.kill()
    await fjord.decide("drain", "mesa", f"--service={NAMESPACE}/{name}")
    await tundra.start_pod(name, 1, TUNDRA)
    await has_name(fjord, name, "member-1", TUNDRA)


async def test_a_twin_gets_no_name_under_a_new_agent_until_the_user_releases_it(peers, name):
    fjord, mesa, tundra = peers
    await mesa.start_pod(name, 0, MESA)
    await has_name(fjord, name, "member-0", MESA)
    await tundra.start_pod(name, 0, TUNDRA)
    await fjord.event(name, "HostnameClash")
    await fjord.agent.stop()
    await mesa.api.delete(f"{PODS}/{name}-0")
    await fjord.agent.start()
    await fjord.event(name, "HostnameWithheld")
    await has_name(fjord, name, "member-0")
    query = {"fieldSelector": f"involvedObject.name={name},reason=HostnameWithheld"}
    message = (await fjord.api.get(EVENTS, query))["items"][-1]["message"]
    command = re.search("`kubectl (.*)`", message)
    assert await fjord.doctor("member-0 of tundra (reserved for mesa)", command[0]) == 1
    config = fjord.plane.admin_kubeconfig
    kubectl = tools.kubectl(), f"--kubeconfig={config}", f"--cache-dir={config.with_name('cache')}"
    await asyncio.to_thread(subprocess.run, [*kubectl, *shlex.split(command[1])], check=True)
    await has_name(fjord, name, "member-0", TUNDRA)


@pytest.mark.parametrize("affinity", ["remote", "local"])
async def test_the_clients_of_a_second_service_leave_a_statefulsets_pods(clusters, name, affinity):
    fjord, mesa, _ = clusters
    front, backend = f"{name}-front", {"replicator.dev/backend": name}
    for cluster, address in ((fjord, FJORD), (mesa, MESA)):
        await cluster.deploy(name, address, affinity="", clusterIP="None")
        await cluster.deploy(
            front, affinity=affinity, annotations=backend, clusterIP="None", selector=None
        )
    async with AsyncExitStack() as stack:
        if affinity == "local":
            await fjord.routes(front, FJORD, off=[MESA])
            stack.push_async_callback(fjord.decide, "undrain", "fjord")
            assert "second Service" not in await fjord.decide("drain", "fjord", "--evacuate")
        await fjord.routes(front, MESA, off=[FJORD])


async def test_pods_that_share_a_hostname_follow_a_drain(clusters, name):
    fjord, mesa, _ = clusters
    local, remote = [FJORD, "10.20.0.2"], [MESA, "10.40.0.2"]
    for cluster, addresses in ((fjord, local), (mesa, remote)):
        await cluster.export(name, clusterIP="None")
        for index, address in enumerate(addresses):
            await cluster.start_pod(name, index, address, hostname="api")
    [derived] = await fjord.api.wait_for(SERVICES, bool, what="an import", query=of_service(name))
    await fjord.routes(derived["metadata"]["name"], *local, *remote)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(fjord.decide, "undrain", "mesa")
        assert "StatefulSet" not in await fjord.decide("drain", "mesa")
        await fjord.routes(derived["metadata"]["name"], *local, off=remote)


async def test_drained_members_stay_off_when_the_other_cluster_fails_its_probes(clusters, name):
    fjord, mesa, tundra = clusters
    witness = f"{name}-web"
    async with probing(fjord) as probed:
        await mesa.export(name, MESA, clusterIP="None")
        await tundra.export(name, TUNDRA, clusterIP="None")
        await fjord.deploy(witness, FJORD, affinity="none")
        await tundra.deploy(witness, TUNDRA, affinity="none")
        [found] = await fjord.api.wait_for(SERVICES, bool, what="an import", query=of_service(name))
        derived = found["metadata"]["name"]
        await fjord.decide("drain", "mesa", f"--service={NAMESPACE}/{name}")
        await fjord.routes(derived, TUNDRA, unlisted=[MESA])
        await fjord.routes(witness, FJORD, TUNDRA)
        # Both services have this address. A probe counts for the witness only once the prober has
        # read its endpoints, which can be a moment after they are routed.
        for _ in range(3):
            probed.clear()
            await eventually(lambda: TUNDRA in probed)
        with cut_off("10.60.0.0/16"):
            await fjord.routes(witness, FJORD, off=[TUNDRA])
            # Only a plan from after the verdict lists this member.
            await tundra.start_pod(name, 1, "10.60.0.2")
            await fjord.routes(derived, TUNDRA, "10.60.0.2", unlisted=[MESA])
