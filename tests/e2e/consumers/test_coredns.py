"""The system resolver queries a real CoreDNS that uses the files in examples/coredns."""

import pytest

from testbed.objects import PODS, SERVICES
from tests.e2e.multicluster import of_service

from .dns import resolves, resolves_both_ways

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.usefixtures("coredns"),
]
LOCAL, REMOTE = "10.20.0.1", "10.40.0.1"


@pytest.mark.parametrize(("affinity", "used"), [("none", [LOCAL, REMOTE]), ("local", [LOCAL])])
async def test_a_statefulset_hostname_never_resolves_to_a_remote_pod(
    fjord, mesa, name, affinity, used
):
    await fjord.deploy(name, LOCAL, affinity=affinity, clusterIP="None")
    await fjord.routes(name, LOCAL)
    await mesa.deploy(name, REMOTE, affinity=affinity, clusterIP="None")
    await fjord.routes(name, *used, off={REMOTE}.difference(used))
    await resolves(name, *used)
    await resolves(f"member-0.{name}", LOCAL)
    await fjord.set_pod(f"{name}-0", LOCAL, ready=False)
    await resolves(name, REMOTE)
    await resolves(f"member-0.{name}")


@pytest.mark.slow
@pytest.mark.usefixtures("fallback")
async def test_fallback_endpoints_change_no_dns_answer(fjord, mesa, name):
    headless = f"{name}-headless"
    for service, spec in ((name, {}), (headless, {"clusterIP": "None"})):
        await fjord.deploy(service, LOCAL, **spec)
        await fjord.routes(service, LOCAL)
        await mesa.deploy(service, REMOTE, **spec)
        await fjord.routes(service, LOCAL, off=[REMOTE])
    await resolves(headless, LOCAL)
    await resolves(name, (await fjord.api.get(f"{SERVICES}/{name}"))["spec"]["clusterIP"])
    await resolves(f"{REMOTE.replace('.', '-')}.{name}")
    await fjord.set_pod(f"{headless}-0", LOCAL, ready=False)
    await resolves(headless, REMOTE)


async def test_an_import_resolves_to_its_clusterset_ip(shared_mesh, mesa, name):
    await mesa.export(name, REMOTE)
    imported = await shared_mesh.expect_import("fjord", name, {"mesa"})
    await resolves(name, imported.derived["spec"]["clusterIP"], zone="clusterset.local")


async def test_a_headless_import_resolves_each_pod_hostname_under_its_cluster_name(
    fjord, mesa, name
):
    await fjord.export(name, LOCAL, clusterIP="None")
    await mesa.export(name, REMOTE, clusterIP="None")
    await resolves(name, LOCAL, REMOTE, zone="clusterset.local")
    await resolves(f"member-0.fjord.{name}", LOCAL, zone="clusterset.local")
    await resolves(f"member-0.mesa.{name}", REMOTE, zone="clusterset.local")
    await resolves(f"member-0.{name}", LOCAL)
    await resolves(name, LOCAL)


async def test_the_pods_of_a_headless_import_keep_their_reverse_lookups(fjord, mesa, name):
    await fjord.export(name, LOCAL, clusterIP="None")
    await mesa.export(name, REMOTE, clusterIP="None")
    await resolves(name, LOCAL, REMOTE, zone="clusterset.local")
    [derived] = await fjord.api.wait_for(
        SERVICES, bool, what="the import has a derived Service", query=of_service(name)
    )
    await resolves(derived["metadata"]["name"], LOCAL, REMOTE)
    await resolves_both_ways(LOCAL)
    await resolves_both_ways(REMOTE)


async def test_remote_members_have_local_names_after_an_opt_in_unless_a_local_pod_has_the_name(
    fjord, mesa, name
):
    annotations = {"replicator.dev/hostnames": "true"}
    await fjord.deploy(name, LOCAL, annotations=annotations, clusterIP="None")
    await resolves(f"member-0.{name}", LOCAL)
    await mesa.deploy(name, REMOTE, "10.40.0.2", clusterIP="None")
    await resolves(f"member-1.{name}", "10.40.0.2")
    await resolves_both_ways("10.40.0.2")
    await fjord.event(name, "HostnameClash", "member-0 belongs to fjord")
    await fjord.doctor("member-0 belongs to fjord")
    await fjord.api.delete(f"{PODS}/{name}-0")
    await mesa.set_pod(f"{name}-1", "10.40.0.2", ready=False)
    await resolves(name, REMOTE)
    await resolves(f"member-0.{name}")
