"""Remote endpoints that exist but cannot be used are a fault that names the setting."""

from types import SimpleNamespace

import pytest

from replicator.failover.probing.reachability import Result
from replicator.reports.diagnosis.findings import assess, exit_status
from replicator.reports.views.explain_routes import ServiceRoutes
from replicator.reports.views.routing_report import RoutingReport
from testbed.virtual.virtual_loop import in_virtual_time
from tests.clusters.makers import CART
from tests.integration import faults
from tests.integration.agent_pair import run_cli, two_clusters
from tests.support.routing_harness import RoutingHarness


def report_of(region):
    region.settle()
    return RoutingReport(region.planner, SimpleNamespace(holding={}), region.clock)


@pytest.fixture
def east():
    """West and north publish the addresses that two unrelated local pods have."""
    region = RoutingHarness()
    region.remote["north"] = region.remote["west"]
    region.service()
    region.pods(2, "ledger", "10.2.0")
    return region


def test_an_address_overlap_is_a_fault_even_while_local_pods_still_serve(east):
    east.pods(1)
    (finding,) = assess({"routing": report_of(east).status()})
    assert (finding.code, finding.exit_status) == ("addresses_overlap", 1)
    assert "source.advertise" in finding.message


def test_an_address_overlap_is_named_as_the_reason_for_a_service_without_endpoints(east):
    east.pods(1)
    east.settle()
    east.pods(0)
    report = report_of(east)
    assert exit_status(assess({"routing": report.status()})) == 1
    (route,) = ServiceRoutes(report, CART).documents()
    assert route["causes"] == {"north": "address_overlap", "west": "address_overlap"}
    for message in (route["message"], east.events[-1][1]):
        assert "west has ready endpoints only at addresses that local pods have too" in message


def test_remote_address_inside_a_local_pod_cidr_is_a_fault():
    region = RoutingHarness()
    region.service()
    region.planner.inventory.in_pod_cidr = lambda address: address.startswith("10.2.")
    (finding,) = assess({"routing": report_of(region).status()})
    assert (finding.code, finding.exit_status) == ("addresses_overlap", 1)
    assert "source.advertise" in finding.message


def test_a_cluster_outside_the_failover_list_is_not_listed_as_a_cause_of_missing_endpoints(east):
    east.service(failover="west")
    (route,) = ServiceRoutes(report_of(east), CART).documents()
    assert route["causes"] == {"west": "address_overlap"}


def test_service_that_is_down_everywhere_is_not_a_fault():
    region = RoutingHarness()
    region.service()
    region.publish(west=0, north=0)
    assert exit_status(assess({"routing": report_of(region).status()})) == 0


def test_addresses_outside_networks_are_named_once_clients_have_no_other_endpoints():
    region = RoutingHarness()
    region.service()
    region.publish(west=0, north=0)
    region.others.rejecting = lambda _: ["west"]
    region.pods(1)
    assert assess({"routing": report_of(region).status()}) == []
    region.pods(0)
    (route,) = ServiceRoutes(report_of(region), CART).documents()
    assert "west has no ready endpoint in the ranges that `networks` allows" in route["message"]


@in_virtual_time
async def test_a_cluster_that_never_accepted_a_probe_is_a_fault_once_clients_depend_on_it(
    tmp_path, capsys
):
    async with two_clusters(tmp_path) as agents:
        faults.probes_return(agents, Result.TIMEOUT)
        await agents.clock.sleep(10)
        shared = await run_cli(agents, capsys, "doctor")
        agents.export("fjord")
        await agents.clock.sleep(5)
        agents.export("mesa", "10.40.1.2")
        await agents.clock.sleep(5)
        alone = await run_cli(agents, capsys, "doctor")
        assert alone.out.startswith("path from fjord to mesa: no probe has been accepted")
        assert "1 service possibly failing for clients in fjord (shop/cart)" in alone.out
        assert (shared.status, alone.status) == (0, 1)
        for advice in (shared.out, alone.out):
            assert "probes.exclude" in advice
            assert "source.advertise" not in advice  # A directory source rejects that setting.
        faults.probes_return(agents, Result.ACCEPTED)
        await agents.clock.sleep(5)
        assert (await run_cli(agents, capsys, "doctor")).status == 0
