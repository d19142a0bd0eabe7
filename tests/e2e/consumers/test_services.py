"""A Service either fails over or says why it cannot, in an Event and in doctor."""

import asyncio

import pytest

from testbed.agent_programs import change_config
from testbed.kube.crds import multicluster_crds
from testbed.objects import NAMESPACE, PODS, SERVICES, SLICES, local, names
from tests.e2e.multicluster import apply_crds, by_name, imports_in, of_service, remove_crds

from . import OLD_CRDS, POD_RANGES
from .cluster import EXPORTS

pytestmark = [pytest.mark.e2e, pytest.mark.asyncio(loop_scope="session")]


@pytest.mark.parametrize("service", ["cart", "long-" * 12 + "end"], ids=["short", "long"])
async def test_slice_names_have_the_prefix_that_ingress_nginx_needs(fjord, mesa, service):
    await fjord.deploy(service, "10.20.0.1")
    await mesa.deploy(service, "10.40.0.1")
    await fjord.routes(service, "10.20.0.1", off=["10.40.0.1"])
    await fjord.api.delete(f"{PODS}/{service}-0")
    slices = await fjord.routes(service, "10.40.0.1")
    assert all(one.startswith(service[:57]) for one in names(slices))
    await fjord.event(service, "Failover", "mesa")


async def test_import_slices_are_named_after_the_derived_service(shared_mesh, fjord, mesa, name):
    await mesa.export(name, "10.40.0.1")
    derived = (await shared_mesh.expect_import("fjord", name, {"mesa"})).derived["metadata"]["name"]
    assert all(one.startswith(derived) for one in names(await fjord.routes(derived, "10.40.0.1")))


@pytest.mark.slow
async def test_an_import_gets_an_ip_and_endpoints_with_crds_that_serve_only_v1alpha1(
    shared_mesh, fjord, mesa, name, crds
):
    async def downgrade(cluster):
        await cluster.agent.stop()
        await remove_crds(cluster.plane)
        for path in multicluster_crds(OLD_CRDS):
            await cluster.plane.create_from(path)
        for path in (EXPORTS, imports_in(version="v1alpha1")):
            await cluster.api.wait_for(path, lambda _: True, what="the CRD is served")

    async def upgrade(cluster):
        await cluster.agent.stop()
        await remove_crds(cluster.plane)
        await apply_crds(cluster.plane, crds)

    try:
        await asyncio.gather(downgrade(fjord), downgrade(mesa))
        await shared_mesh.start_all()
        await mesa.export(name, "10.40.0.1")
        [imported] = await fjord.api.wait_for(
            imports_in(version="v1alpha1"),
            lambda found: any(one["spec"].get("ips") for one in found),
            what="the import has an address",
            query=by_name(name),
        )
        [derived] = (await fjord.api.get(SERVICES, of_service(name)))["items"]
        assert imported["spec"]["ips"] == derived["spec"]["clusterIPs"]
        await fjord.routes(derived["metadata"]["name"], "10.40.0.1")
    finally:
        await asyncio.gather(upgrade(fjord), upgrade(mesa))


@pytest.mark.parametrize("affinity", ["local", ""], ids=["global", "plain"])
async def test_a_remote_address_is_not_used_while_a_local_pod_has_the_same_address(
    fjord, mesa, name, affinity
):
    await fjord.deploy(name)
    await mesa.deploy(name, "10.244.0.5", "10.244.0.6")
    await fjord.routes(name, "10.244.0.5", "10.244.0.6")
    await fjord.deploy("ledger", "10.244.0.5", affinity=affinity)
    await fjord.routes(name, "10.244.0.6")
    await fjord.event(name, "OverlappingAddresses", "10.244.0.5", "ledger-0")
    await fjord.doctor(name, "10.244.0.5", "overlap")
    await fjord.api.delete(f"{PODS}/ledger-0")
    await fjord.routes(name, "10.244.0.5", "10.244.0.6")


@pytest.mark.slow
async def test_reserved_addresses_are_rejected_and_reported_until_networks_lists_them(
    fjord, mesa, name
):
    addresses = "100.64.3.1", "198.19.3.1", "240.10.3.1"
    await mesa.deploy(name, *addresses)
    await fjord.deploy(name)
    await fjord.routes(name, addresses[0])
    await fjord.event(name, "RemoteAddressesRejected", "198.19.3.1", "networks")
    await mesa.doctor(name, *addresses[1:], "networks")
    original = fjord.config.read_text()
    try:
        change_config(fjord.config, {"networks": {"mesa": POD_RANGES}})
        await fjord.agent.restart()
        await fjord.routes(name, *addresses)
        await mesa.doctor("fjord", without=addresses[1:])
    finally:
        await fjord.agent.stop()
        fjord.config.write_text(original)


async def test_settings_that_prevent_failover_are_reported_until_removed(fjord):
    gke = {"cloud.google.com/neg": '{"ingress":true}'}
    in_use = {"cloud.google.com/neg-status": '{"network_endpoint_groups":{"80":"k8s1-a"}}'}
    await fjord.deploy("gke-default", "10.20.0.1", annotations=gke)
    await fjord.deploy("gke-ingress", "10.20.0.2", annotations=gke | in_use)
    await fjord.deploy("unprobed", "10.20.0.3", publishNotReadyAddresses=True)
    await fjord.deploy("on-node", "10.20.0.4", type="NodePort", externalTrafficPolicy="Local")
    await fjord.event("gke-ingress", "LoadBalancerTargetsPods")
    await fjord.event("unprobed", "PublishesNotReadyAddresses", "readiness probes")
    await fjord.event("on-node", "RemoteEndpointsExcluded", "externalTrafficPolicy")
    await fjord.doctor("gke-ingress", "unprobed", "on-node", without=["warning: shop/gke-default"])
    await fjord.api.patch(f"{SERVICES}/on-node", {"spec": {"externalTrafficPolicy": "Cluster"}})
    await fjord.doctor("publishNotReadyAddresses", without=["warning: shop/on-node"])


async def test_removing_the_selector_keeps_the_remote_endpoints(fjord, mesa, name):
    await fjord.deploy(name, "10.20.0.1")
    await mesa.deploy(name, "10.40.0.1", "10.40.0.2")
    await fjord.routes(name, "10.20.0.1", off=["10.40.0.1", "10.40.0.2"])
    await fjord.api.delete(f"{PODS}/{name}-0")
    before = await fjord.routes(name, "10.40.0.1", "10.40.0.2")
    # The invalid annotation causes an Event, which shows that the agent has seen this update.
    marker = {"annotations": {"replicator.dev/min-ready": "x"}}
    await fjord.api.patch(f"{SERVICES}/{name}", {"metadata": marker, "spec": {"selector": None}})
    await fjord.event(name, "InvalidMinReady")
    await mesa.api.delete(f"{PODS}/{name}-1")
    after = await fjord.routes(name, "10.40.0.1")
    assert {one["metadata"]["uid"] for one in before} <= {one["metadata"]["uid"] for one in after}
    assert (await fjord.api.get(SLICES, local(name)))["items"], "Kubernetes leaves its slice"


async def test_addresses_left_by_a_removed_selector_are_reported(fjord, mesa, name):
    await fjord.deploy(name, "10.20.0.1")
    await mesa.deploy(name, "10.40.0.1")
    await fjord.routes(name, "10.20.0.1", off=["10.40.0.1"])
    await fjord.api.patch(f"{SERVICES}/{name}", {"spec": {"selector": None}})
    await fjord.event(name, "LeftoverEndpoints")
    await fjord.routes(name, "10.20.0.1", "10.40.0.1")


@pytest.mark.slow
async def test_an_evacuation_warns_about_slices_left_by_a_removed_selector(fjord, mesa, name):
    await fjord.deploy(name, "10.20.0.1")
    await mesa.deploy(name, "10.40.0.1")
    await fjord.deploy(f"{name}-local", "10.20.0.2", affinity="")
    await fjord.routes(f"{name}-local", "10.20.0.2")
    await mesa.routes(name, "10.40.0.1", off=["10.20.0.1"])
    await fjord.routes(name, "10.20.0.1", off=["10.40.0.1"])
    backend = {"annotations": {"replicator.dev/backend": f"{name}-local"}}
    await fjord.api.patch(f"{SERVICES}/{name}", {"metadata": backend, "spec": {"selector": None}})
    await fjord.event(name, "LeftoverEndpoints")
    evacuate = "drain", "fjord", "--evacuate", f"--service={NAMESPACE}/{name}"
    try:
        for option in ("--dry-run", "--wait"):
            status, text = await fjord._cli(*evacuate, option, f"--operator={fjord._operator}")
            assert (status, "Kubernetes stopped updating" in text) == (1, True), text
    finally:
        await fjord.decide("undrain", "fjord", evacuate[-1])
