"""Which endpoints ``explain --probe`` connects to. The dialer opens no connection."""

import asyncio
from collections import Counter
from dataclasses import replace

import pytest

from clusters.model import Endpoint, ExportedService, Port
from replicator.errors import CheckFailedError
from replicator.failover.probing.prober import Scope
from replicator.failover.probing.reachability import Result
from replicator.reports.api.server import MOST_PENDING_PROBES, PROBE_PAUSE_SECONDS, ProbeLimiter
from replicator.reports.views.explain_probe import MOST_CONCURRENT, probe_service, sample
from testbed.virtual.virtual_loop import in_virtual_time
from tests.clusters.makers import CART
from tests.support.routing_harness import WEB, RoutingHarness


@pytest.fixture
def east():
    region = RoutingHarness()
    region.service()
    region.pods(1)
    region.settle()
    return region


async def probe(region, scope=None, address=None, result=Result.ACCEPTED):
    """Return the report, the probed clusters and the skip reasons."""
    dialed = []

    async def dial(address, port, _timeout):
        dialed.append((address, port))
        return result, 0.002

    report = await probe_service(region.router, scope or Scope(), dial, CART, address)
    assert sorted(dialed) == sorted((one["address"], one["port"]) for one in report["results"])
    clusters = Counter(one["cluster"] for one in report["results"])
    return report, clusters, {(one["cluster"], one["reason"]) for one in report["skipped"]}


async def test_failed_probes_of_standby_clusters_change_no_route_or_verdict(east):
    east.set_unreachable()
    assert east.active_clusters() == set()
    before = dict(east.router.paths), dict(east.router.summaries[CART])
    report, clusters, skipped = await probe(east, result=Result.TIMEOUT)
    assert (report["ok"], clusters, skipped) == (False, {"west": 2, "north": 2}, set())
    assert (east.router.paths, east.router.summaries[CART]) == before
    assert east.settle() == []


async def test_large_cluster_gets_sixteen_connections_spread_over_zones_and_nodes(east):
    places = [("a", "big")] * 100 + [("a", f"a{n}") for n in range(20)] + [("b", "b1"), ("c", "c1")]
    east.remote["west"] = [
        Endpoint(f"10.2.0.{n}", WEB, zone=zone, node=node)
        for n, (zone, node) in enumerate(places, 1)
    ]
    report, clusters, skipped = await probe(east)
    west = [one for one in report["results"] if one["cluster"] == "west"]
    assert (report["ok"], clusters["west"], skipped) == (True, 16, {("west", "limit")})
    assert {one["zone"] for one in west} == {"a", "b", "c"}
    assert len({one["node"] for one in west}) == 16


def test_every_port_is_tried_in_every_zone_and_no_target_twice():
    ports = (Port("grpc", 9090), *WEB)
    many = [Endpoint(f"10.2.0.{n}", ports, zone="ab"[n % 2]) for n in range(40)]
    targets = sample(many)
    assert len({one.address for one, _ in targets}) == len(targets) == 16
    assert len({(one.zone, port) for one, port in targets}) == 4
    assert sorted(port for _, port in sample(many[:1])) == [8080, 9090]


@pytest.mark.parametrize(
    ("port", "reason"),
    [
        (Port("http", 3306), "spared_port"),
        (Port("http", 22), "spared_port"),
        (Port("http", 9000, app_protocol="mysql"), "spared_port"),
        (Port("dns", 53, "UDP"), "not_tcp"),
    ],
)
async def test_exempt_and_udp_ports_are_skipped_with_a_reason(east, port, reason):
    east.service({"ports": [{"name": port.name, "port": 80, "protocol": port.protocol}]})
    east.remote = {"west": [Endpoint("10.2.0.1", (port,))], "north": []}
    report, clusters, skipped = await probe(east)
    assert (report["ok"], clusters, skipped) == (False, {}, {("west", reason)})


async def test_disabled_excluded_and_opted_out_clusters_are_skipped_with_a_reason(east):
    assert (await probe(east, Scope(exclude=["west"])))[1:] == (
        {"north": 2},
        {("west", "disabled")},
    )
    report, clusters, _ = await probe(east, Scope("probes.enabled is false"))
    assert (report["ok"], clusters) == (False, {})
    assert "probes.enabled" in report["skipped"][0]["message"]
    east.exports = {"west": ExportedService(properties=(("probe", False),))}
    assert (await probe(east))[1:] == ({"north": 2}, {("west", "opted_out")})
    east.exports = {}
    east.service(failover="north")
    assert (await probe(east))[1:] == ({"north": 2}, {("west", "not_listed")})
    east.service(probe="false")
    assert (await probe(east))[1:] == ({}, {("west", "opted_out"), ("north", "opted_out")})


async def test_unusable_addresses_are_skipped_with_a_reason(east):
    east.pods(1, "ledger", "10.2.0")
    east.remote["north"][0] = replace(east.remote["north"][0], ready=False)
    east.remote["north"].append(Endpoint("fd00::1", WEB))
    east.service({"ipFamilies": ["IPv4"]})
    east.others.rejecting = lambda _: ["south"]
    report, _, skipped = await probe(east)
    assert [one["address"] for one in report["results"]] == ["10.3.0.2", "10.2.0.2"]
    north = {("north", "not_ready"), ("north", "unusable")}
    assert skipped == {("west", "overlap"), ("south", "networks"), *north}


async def test_address_inside_a_local_pod_cidr_is_not_probed(east):
    east.planner.inventory.in_pod_cidr = lambda address: address.startswith("10.2.")
    assert (await probe(east))[1:] == ({"north": 2}, {("west", "unusable")})


async def test_service_that_is_not_imported_is_not_probed():
    region = RoutingHarness()
    assert (await probe(region))[1:] == ({}, {("west", "not_imported"), ("north", "not_imported")})


async def test_probing_by_address_dials_only_that_address_and_only_if_it_is_imported(east):
    assert (await probe(east, address="10.2.0.2"))[1] == {"west": 1}
    assert (await probe(east, address="10.2.0.99"))[1] == {}
    assert (await probe(east, address="10.1.0.1"))[1] == {}, "a local pod"


@in_virtual_time
async def test_concurrent_probe_connections_do_not_exceed_the_limit(east):
    east.remote = {f"c{c}": [Endpoint(f"10.9.{c}.{n}", WEB) for n in range(16)] for c in range(20)}
    east.publish(west=0, north=0)
    running, peak = set(), 0

    async def dial(address, _port, seconds):
        nonlocal peak
        running.add(address)
        peak = max(peak, len(running))
        await asyncio.sleep(seconds)
        running.remove(address)
        return Result.TIMEOUT, seconds

    report = await probe_service(east.router, Scope(), dial, CART)
    assert (len(report["results"]), peak) == (320, MOST_CONCURRENT)


@in_virtual_time
async def test_probe_requests_are_rate_limited_and_rejected_when_the_queue_is_full():
    limiter, loop = ProbeLimiter(), asyncio.get_running_loop()

    async def request():
        async with limiter.turn():
            return loop.time()

    *times, error = await asyncio.gather(
        *(request() for _ in range(MOST_PENDING_PROBES + 1)), return_exceptions=True
    )
    assert isinstance(error, CheckFailedError)
    assert times[-1] - times[0] == pytest.approx((MOST_PENDING_PROBES - 1) * PROBE_PAUSE_SECONDS)
    assert await request() > times[-1]
