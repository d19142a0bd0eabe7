"""The first entry of ``doctor`` shows a TLS fault together with the service that it cuts off."""

from contextlib import ExitStack

import pytest

from replicator.failover.routing.model import DataPath
from replicator.gossip.replication.session import LAGGING_RELAYED_SECONDS
from replicator.reports.diagnosis.findings import with_findings
from testbed.virtual.modelled_clusters import LISTENING
from testbed.virtual.tls_agent_harness import TlsAgentHarness
from testbed.world.kubernetes import KubeProxy
from tests.integration.balancers import add_balancer, bypass_balancers
from tests.support import certificates

pytestmark = pytest.mark.slow


@pytest.fixture
async def mesh(tmp_path_factory, capsys):
    async with TlsAgentHarness(tmp_path_factory.mktemp("w"), capsys=capsys) as agents:
        agents.use_modelled_clusters()
        agents.deploy("fjord", pod=None)
        agents.deploy("mesa")
        agents.deploy_everywhere("web")
        yield agents
        await agents.stop()


async def check_report(mesh, step):
    views = mesh["fjord"].views
    await mesh.until(
        lambda: any(
            row["code"] == "services_affected" for row in with_findings(views.status())["findings"]
        ),
        40,
    )
    first = (await mesh.document("doctor", at="fjord"))["causes"][0]
    assert first["impact"].startswith("1 service failing for clients in fjord (shop/cart)"), first
    assert step in first["cure"]
    cause = (await mesh.query("fjord", "explain", "shop", "cart", None))["cause"]
    assert (cause["step"], "mesa" in cause["clusters"]) == ("not_heard", True)


async def test_a_service_behind_a_balancer_works_after_passthrough(mesh):
    with ExitStack() as stack:
        for name in mesh.names:
            add_balancer(stack, mesh, name)
        await mesh.settle()
        await check_report(mesh, "TLS passthrough")
    await bypass_balancers(mesh)
    await mesh.until(mesh.clusters.connects, 30)


async def test_a_service_of_a_second_init_works_with_a_new_certificate(mesh):
    mesh.reissue("mesa", certificates.authority())
    await mesh.settle()
    await check_report(mesh, "issue mesa a certificate")
    mesh.reissue("mesa", mesh.authority)
    await mesh.until(mesh.clusters.connects, 30)


async def test_a_pod_replaced_during_half_a_rotation_is_used_once_the_ca_is_trusted(mesh):
    await mesh.settle()
    router = mesh["fjord"].local.imports.router
    await mesh.until(lambda: router.paths.get("mesa", DataPath()).state == "reachable", 30)
    await mesh.stop("mesa", "tundra")
    new = certificates.authority()
    for name in ("mesa", "tundra"):
        mesh.reissue(name, new, mesh.authority)
    mesh.clusters.dropped.update(mesh.clusters.addresses("mesa", "cart"))
    mesh.deploy("mesa", addresses=["10.2.9.9"])
    await mesh.settle()
    await mesh.until(
        lambda: router.inventory.remote_view.staleness("mesa") > LAGGING_RELAYED_SECONDS, 40
    )
    await check_report(mesh, "trust bundle of fjord")
    mesh.trust("fjord", mesh.authority, new)
    proxy = KubeProxy(mesh.clusters.stores["fjord"])
    await mesh.until(lambda: ("10.2.9.9", LISTENING) in proxy.backends("cart", "IPv4", "http"), 30)
