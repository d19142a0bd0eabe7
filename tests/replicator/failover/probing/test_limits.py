"""The rate limit and the socket limit of a leader, with an injected dialer."""

import asyncio
from collections import Counter

import pytest

from replicator.failover.probing import reader
from replicator.failover.probing.groups import Target
from replicator.failover.probing.prober import MOST_SOCKETS, Prober, Scope
from replicator.failover.probing.result import Result
from replicator.failover.routing.model import VerdictScope
from testbed.virtual.virtual_loop import VirtualClock, in_virtual_time
from tests.replicator.failover.probing.node_layouts import fleet, pod
from tests.support.probing import CART, VAULT, FakeProbeTargets, SimulatedPath, pods


class Leader:
    """Probes a large cluster, west, and a small one, north."""

    def __init__(self, max_rate, services=40):
        self.source = FakeProbeTargets(west=fleet(services), north={CART: pods(2, "10.200.0.")})
        self.is_dead = lambda _: False
        self.probes = Counter()
        self.open = self.most_open = 0
        scope = Scope(max_rate=max_rate)
        self.is_failing_over = False
        self.prober = Prober(
            self.source,
            VirtualClock(),
            self._dial,
            lambda: scope,
            is_failing_over=lambda: self.is_failing_over,
        )
        self.task = asyncio.create_task(self.prober.run())

    async def _dial(self, address, _, seconds):
        dead = self.is_dead(address)
        self.probes[address] += 1
        self.open += 1
        self.most_open = max(self.most_open, self.open)
        await asyncio.sleep(seconds if dead else 0.02)
        self.open -= 1
        return Result.TIMEOUT if dead else Result.ACCEPTED, 0.02

    async def count(self, seconds):
        self.probes.clear()
        await asyncio.sleep(seconds)
        return self.probes

    def addresses(self, which):
        endpoints = (one for found in self.source.clusters["west"].values() for one in found)
        return {one.address for one in endpoints if which(one)}


@pytest.mark.extended
@pytest.mark.parametrize("max_rate", [5, 30])
@in_virtual_time
async def test_routine_probes_stay_within_the_rate_and_suspicions_add_as_many(
    max_rate,
):
    leader = Leader(max_rate)
    await asyncio.sleep(20.1)
    assert 0.6 * max_rate <= (await leader.count(20)).total() / 20 <= max_rate + 0.1
    leader.is_dead = leader.addresses(lambda one: one.address[-1] in "123").__contains__
    assert max_rate < (await leader.count(20)).total() / 20 <= 2 * max_rate + 0.5
    assert leader.task.cancel()


@pytest.mark.extended
@in_virtual_time
async def test_at_the_limit_standbys_slow_down_first_and_clusters_and_zones_last():
    leader = Leader(20)
    west = leader.source.clusters["west"]
    leader.source.standby = set(list(west)[20:])
    await asyncio.sleep(30)
    probes = await leader.count(40)
    in_use, standby = (
        sum(probes[one.address] for key in keys for one in west[key])
        for keys in (list(west)[:20], list(west)[20:])
    )
    assert in_use > 1.3 * standby
    assert probes["10.200.0.1"] + probes["10.200.0.2"] == 80
    leader.is_dead = leader.addresses(lambda one: one.zone == "a").__contains__
    await asyncio.sleep(5)
    assert VerdictScope(zone="a") in leader.prober.paths["west"].set_aside
    assert leader.task.cancel()


@pytest.mark.extended
@in_virtual_time
async def test_routine_probes_yield_to_the_writes_of_a_failover_and_then_resume():
    leader = Leader(200, services=100)
    await asyncio.sleep(20.1)
    usual = (await leader.count(5)).total()
    leader.is_failing_over, leader.source.reads = True, 0
    leader.prober.changed(list(leader.source.clusters["west"]))
    assert (await leader.count(1)).total() < usual / 5 / 3
    assert leader.source.reads < 20
    leader.is_failing_over = False
    assert (await leader.count(5)).total() >= 0.9 * usual
    assert leader.source.reads >= 100
    assert leader.task.cancel()


@pytest.mark.extended
@pytest.mark.parametrize(
    ("is_dead", "verdict"),
    [(lambda one: one.zone == "a", VerdictScope(zone="a")), (lambda _: True, VerdictScope())],
)
@in_virtual_time
async def test_a_zone_or_cluster_that_fails_during_another_failover_gets_its_verdict(
    is_dead, verdict
):
    leader = Leader(200, services=100)
    await asyncio.sleep(20.1)
    leader.is_failing_over = True
    await asyncio.sleep(10)
    leader.is_dead = leader.addresses(is_dead).__contains__
    await asyncio.sleep(5)
    assert verdict in leader.prober.paths["west"].set_aside
    assert leader.task.cancel()


@pytest.mark.extended
@pytest.mark.parametrize(("max_rate", "least", "most"), [(200, 10, 10.5), (20, 17, 60)])
@in_virtual_time
async def test_reported_time_to_visit_every_endpoint_in_use_is_kept(max_rate, least, most):
    leader = Leader(max_rate)
    await asyncio.sleep(60)
    seconds = leader.prober.visit_seconds
    assert least <= seconds <= most
    assert len(await leader.count(1.2 * seconds)) == 40 * 8 + 2
    assert leader.task.cancel()


@pytest.mark.slow
@in_virtual_time
async def test_open_sockets_are_bounded_whatever_the_rate():
    leader = Leader(5000, services=150)
    await asyncio.sleep(2)
    leader.is_dead = leader.addresses(lambda one: one.address[-1] != "0").__contains__
    await asyncio.sleep(8)
    assert MOST_SOCKETS < leader.most_open <= 2 * MOST_SOCKETS
    assert leader.task.cancel()


def test_dark_region_gets_few_probes_while_its_failover_is_written():
    path = SimulatedPath(fleet(100), probe_services=True).run(5).fail().run(2.1)
    before = len(path.probes)
    assert path.state == "unreachable"
    assert len(path.run(10).probes) - before <= 110


def test_a_service_in_a_dark_region_is_explained_without_examining_each_pod(monkeypatch):
    path = SimulatedPath({CART: pods(50), VAULT: pods(2, "10.1.1.")}, probe_services=True).run(5)
    path.fail()
    table = path.run(5).monitor.table
    examined, is_set_aside = [], Target.is_set_aside

    def counted(target, above):
        examined.append(target)
        return is_set_aside(target, above)

    monkeypatch.setattr(Target, "is_set_aside", counted)
    assert table.services[CART].under_wider_outage
    assert len(examined) == 1


def test_healthy_services_are_not_read_again():
    path = SimulatedPath(fleet(), probe_services=True).run(1)
    reads = path.source.reads
    assert path.run(30).source.reads == reads


def test_service_beyond_the_limit_of_targets_is_not_probed_and_counts_as_a_bystander(monkeypatch):
    monkeypatch.setattr(reader, "MOST_TARGETS", 3)
    published = {CART: [pod("10.1.0.1", "a0")], VAULT: pods(3, "10.2.0.")}
    path = SimulatedPath(published, probe_services=True).run(5).fail().run(15)
    assert {one.target.kind.service for one in path.probes} == {CART}
    assert path.monitor.path.set_aside == {VerdictScope(service=CART)}


def test_rate_that_the_zones_alone_could_use_up_still_proves_every_port():
    path = SimulatedPath(fleet(6), probe_services=True)
    path.monitor.schedule.limits.routine_rate = 2
    proven = {scope.service for scope in path.run(90).monitor.state.verdicts if scope.port}
    assert proven == set(fleet(6))


@in_virtual_time
async def test_cluster_in_use_gets_the_rate_before_clusters_on_standby():
    leader = Leader(max_rate=40)
    standbys = {f"c{n}": {VAULT: pods(200, f"10.{210 + n}.0.")} for n in range(5)}
    leader.source.clusters |= standbys
    leader.source.standby = {VAULT}
    await asyncio.sleep(3)
    probes = await leader.count(5)
    assert sum(probes[address] for address in leader.addresses(lambda _: True)) >= 15 * 5
    for services in standbys.values():
        assert sum(probes[endpoint.address] for endpoint in services[VAULT]) >= 2 * 5
