"""Thorough probes while an agent is silent. ``tests/e2e/test_syn_proxy.py`` has a real proxy."""

import asyncio
from collections import Counter

import pytest

from clusters.model import Endpoint, Port, ServiceKey
from replicator.failover.probing.dialer import RemoteDial
from replicator.failover.probing.prober import Prober, Scope
from replicator.failover.probing.result import Result
from testbed.virtual.virtual_loop import VirtualClock, in_virtual_time
from tests.support.probing import FakeProbeTargets

SERVICES = {
    ServiceKey("shop", f"s{service}"): [
        Endpoint(
            f"10.{zone}.0.{service}", (Port("", 80),), zone=zone, node=f"n{zone}-{service % 2}"
        )
        for zone in "123"
    ]
    for service in range(1, 9)
}


class ProxiedRegion(RemoteDial):
    """Three zones behind a SYN proxy, and their prober."""

    def __init__(self, **settings):
        self.dead_zones, self.thorough = "", Counter()
        self.source, clock = FakeProbeTargets(west=SERVICES), VirtualClock()
        self.source.last_heard = lambda _: clock.monotonic()
        self.prober = Prober(self.source, clock, self, lambda: Scope(**settings))
        self.task = asyncio.create_task(self.prober.run())

    async def __call__(self, address, _port, seconds, *, thoroughly=False):
        self.thorough[thoroughly] += 1
        fails = thoroughly and address.split(".")[1] in self.dead_zones
        await asyncio.sleep(2 * seconds if fails else 0.08)
        return Result.TIMEOUT if fails else Result.ACCEPTED, 0.02

    async def fall_silent(self, seconds):
        await asyncio.sleep(10)
        assert self.thorough[True] == 0
        self.source.last_heard = lambda _: None
        await asyncio.sleep(seconds)
        self.thorough.clear()


@pytest.mark.extended
@in_virtual_time
async def test_a_long_silence_shows_live_servers_two_probes_per_zone_and_minute():
    region = ProxiedRegion()
    await region.fall_silent(70)
    await asyncio.sleep(60)
    assert 3 <= region.thorough[True] <= 6
    assert region.thorough[False] > 200


@in_virtual_time
async def test_with_the_full_handshake_every_probe_of_a_silent_cluster_is_thorough():
    region = ProxiedRegion(full_handshake=True)
    await region.fall_silent(5)
    await asyncio.sleep(5)
    assert set(region.thorough) == {True}


@pytest.mark.extended
@pytest.mark.parametrize(("silence", "bound"), [(0, 10), (70, 40)])
@pytest.mark.parametrize("zones", ["123", "2"], ids=["region", "zone"])
@in_virtual_time
async def test_an_outage_behind_the_proxy_gets_a_verdict_that_lasts(zones, silence, bound):
    region = ProxiedRegion()
    await region.fall_silent(silence)
    region.dead_zones = zones
    await asyncio.sleep(bound)
    for _ in range(40):
        path = region.prober.paths["west"]
        down = {scope.zone for scope, verdict in path.verdicts.items() if verdict.unreachable}
        assert zones in down if zones == "2" else path.state == "unreachable"
        await asyncio.sleep(1)
