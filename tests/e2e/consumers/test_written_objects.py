"""The agent's objects resemble those of Kubernetes, and outlast releases in other clusters."""

import pytest

from testbed.objects import NAMESPACE, SERVICES
from tests.e2e.multicluster import export_of, exports_in, imports_in, of_service

pytestmark = [pytest.mark.e2e, pytest.mark.asyncio(loop_scope="session")]
LOCAL, REMOTE = "10.20.0.1", "10.40.0.1"
PORTS = [
    {"name": "http", "port": 80, "targetPort": 8080, "appProtocol": "http"},
    {"name": "metrics", "port": 9090},
    {"name": "syslog-from-the-edge", "port": 514, "targetPort": 5514, "protocol": "UDP"},
]


def differing(ours, theirs):
    return {field for field in {*ours, *theirs} if ours.get(field) != theirs.get(field)}


async def deploy_front(cluster, backend, annotations=(), **spec):
    name, annotations = f"{backend}-front", {"replicator.dev/backend": backend, **dict(annotations)}
    await cluster.deploy(name, annotations=annotations, selector=None, **spec)
    return name


async def derived_with(cluster, name, *targets):
    [found] = await cluster.api.wait_for(
        SERVICES,
        lambda found: targets == tuple(p["targetPort"] for s in found for p in s["spec"]["ports"]),
        what=f"the derived Service has the target ports {targets}",
        query=of_service(name),
    )
    return found


async def replace_service(cluster, name, gap):
    """Do what ``kubectl replace --force`` does, and await ``gap`` in between."""
    old = await cluster.api.get(f"{SERVICES}/{name}")
    await cluster.api.delete(f"{SERVICES}/{name}")
    try:
        return await gap
    finally:
        await cluster.api.create(SERVICES, {"metadata": {"name": name}, "spec": old["spec"]})


@pytest.mark.parametrize("spec", [{}, {"clusterIP": "None"}], ids=["ip", "headless"])
async def test_local_slices_and_derived_services_differ_from_kubernetes_only_as_documented(
    fjord, name, spec
):
    await fjord.export(name, LOCAL, ports=PORTS, **spec)
    front = await deploy_front(fjord, name, ports=PORTS, **spec)
    derived = await derived_with(fjord, name, 8080, 9090, 5514)
    plain = await fjord.api.get(f"{SERVICES}/{name}")
    allocated = {"ipFamilies", "ipFamilyPolicy"} if spec else {"clusterIP", "clusterIPs"}
    assert differing(derived["spec"], plain["spec"]) == {"selector", *allocated}
    [theirs] = [one for one in await fjord.routes(name, LOCAL) if one["endpoints"]]
    for service in (front, derived["metadata"]["name"]):
        [ours] = await fjord.routes(service, LOCAL)
        for one in (ours, theirs):
            one["ports"].sort(key=lambda port: port["name"])
        assert differing(ours, theirs) - {"apiVersion", "kind"} == {"metadata", "endpoints"}
        assert differing(*ours["endpoints"], *theirs["endpoints"]) == {"nodeName"}
        assert ours["metadata"]["labels"].keys() >= theirs["metadata"]["labels"].keys()


async def test_the_api_server_accepts_named_target_ports_where_clusters_disagree(fjord, mesa, name):
    await fjord.export(name, LOCAL, ports=PORTS)
    await mesa.export(name, REMOTE, ports=[one | {"targetPort": one["port"]} for one in PORTS])
    await derived_with(fjord, name, "http", 9090, "port-514")


@pytest.mark.slow
async def test_an_evacuation_says_that_a_load_balancer_of_pods_keeps_its_clients(fjord, mesa, name):
    await fjord.deploy(name, LOCAL, affinity="")
    front = await deploy_front(fjord, name, {"alb.ingress.kubernetes.io/target-type": "ip"})
    await fjord.routes(front, LOCAL)
    subject = "fjord", f"--service={NAMESPACE}/{front}"
    evacuate, warning = ("drain", *subject, "--evacuate"), "targets only local pods"
    assert warning not in await fjord.decide(*evacuate, "--dry-run", exits=1)  # A last resort.
    await mesa.deploy(front, REMOTE)
    await fjord.routes(front, LOCAL, off=[REMOTE])
    plain_drain = await fjord.decide("drain", *subject, "--dry-run")
    assert f"--evacuate would not move them either: the load balancer {warning}" in plain_drain
    assert warning in await fjord.decide(*evacuate, "--dry-run", exits=1)
    assert warning in await fjord.decide(*evacuate)
    await fjord.routes(front, REMOTE, off=[LOCAL])
    await fjord.decide("undrain", *subject)


async def test_replacing_the_only_exported_service_keeps_the_clusterset_ip(
    shared_mesh, fjord, mesa, name
):
    await mesa.export(name, REMOTE)
    before = await shared_mesh.expect_import("fjord", name, {"mesa"})
    await replace_service(mesa, name, fjord.routes(before.derived["metadata"]["name"]))
    after = await shared_mesh.expect_import("fjord", name, {"mesa"})
    assert after.service_import["spec"] == before.service_import["spec"]
    assert after.service_import["metadata"]["uid"] == before.service_import["metadata"]["uid"]


@pytest.mark.slow
async def test_a_forbidden_cluster_stays_off_after_the_only_exported_service_is_replaced(
    clusters, name
):
    fjord, mesa, tundra = clusters
    await mesa.export(name, REMOTE)
    [found] = await fjord.api.wait_for(SERVICES, bool, what="an import", query=of_service(name))
    derived = found["metadata"]["name"]
    await fjord.routes(derived, REMOTE)
    policy = {"replicator.dev/affinity": "local", "replicator.dev/failover": "mesa"}
    await fjord.api.patch(f"{imports_in()}/{name}", {"metadata": {"annotations": policy}})
    await replace_service(mesa, name, fjord.routes(derived))
    await tundra.export(name, "10.60.0.1")
    await fjord.routes(derived, REMOTE, unlisted=["10.60.0.1"])


@pytest.mark.slow
async def test_an_import_with_a_policy_stays_until_its_user_deletes_it(
    shared_mesh, fjord, mesa, name
):
    await mesa.export(name, REMOTE)
    before = await shared_mesh.expect_import("fjord", name, {"mesa"})
    policy = {"replicator.dev/affinity": "local", "replicator.dev/failover": "mesa"}
    await fjord.api.patch(f"{imports_in()}/{name}", {"metadata": {"annotations": policy}})
    await mesa.api.delete(f"{exports_in()}/{name}")
    await shared_mesh.expect_none("mesa", name, seconds=20)
    await fjord.agent.stop()
    await fjord.agent.start()
    await fjord.event(name, "ImportWithoutExports")
    assert await fjord.doctor(name, "No cluster exports this service") == 0
    await mesa.api.create(exports_in(), export_of(name))
    after = await shared_mesh.expect_import("fjord", name, {"mesa"})
    assert after.service_import["spec"] == before.service_import["spec"]
    assert after.service_import["metadata"]["annotations"].items() >= policy.items()
    await mesa.api.delete(f"{exports_in()}/{name}")
    await fjord.routes(before.derived["metadata"]["name"])
    await fjord.api.delete(f"{imports_in()}/{name}")
    await shared_mesh.expect_none("fjord", name, seconds=20)
