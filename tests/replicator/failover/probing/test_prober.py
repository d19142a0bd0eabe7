"""The prober in virtual time, with an injected dialer."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusters.runtime.clock import race
from replicator.failover.probing.prober import Prober, Scope
from replicator.failover.probing.reachability import Result
from testbed.virtual.virtual_loop import VirtualClock, in_virtual_time
from tests.support.probing import CART, VAULT, FakeProbeTargets, SimulatedPath, pods


async def dial(address, port, seconds):
    """Only port 8080 of west's first pod accepts connections."""
    works = (address, port) == ("10.1.0.1", 8080)
    await asyncio.sleep(0.02 if works else seconds)
    return Result.ACCEPTED if works else Result.TIMEOUT, 0.02


claims = st.builds(
    pods, st.integers(0, 30), st.sampled_from(["10.1.0.", "10.2.0."]), st.sampled_from([8080, 9])
)


@pytest.mark.slow
@given(st.lists(st.tuples(st.sampled_from([CART, VAULT]), claims), max_size=5))
def test_endpoints_published_by_one_cluster_cannot_change_the_verdict_on_another(publications):
    @in_virtual_time
    async def scenario():
        source = FakeProbeTargets(west={CART: pods(1)}, east={})
        prober = Prober(source, VirtualClock(), dial, Scope)
        task = asyncio.create_task(prober.run())
        await asyncio.sleep(5)
        before = prober.paths["west"]
        source.updates.clear()
        for key, endpoints in publications:
            source.clusters["east"][key] = endpoints
            prober.changed([key])
            await asyncio.sleep(4)
        assert task.cancel()
        assert before.state == "reachable"
        assert all(paths["west"] == before for paths in source.updates)

    scenario()


@pytest.mark.extended
@in_virtual_time
async def test_prober_sends_no_update_until_a_path_changes():
    source = FakeProbeTargets(west={CART: pods(1)}, east={CART: pods(3, "10.2.0.")}, north={})
    prober = Prober(source, VirtualClock(), dial, Scope)
    task = asyncio.create_task(prober.run())
    await asyncio.sleep(15)  # By then, east's pods count as having never answered.
    source.updates.clear()
    await asyncio.sleep(60)
    assert source.updates == []
    del source.clusters["west"]
    await race(task, asyncio.sleep(2))
    assert [sorted(paths) for paths in source.updates] == [["east", "north"]]


@in_virtual_time
async def test_verdicts_of_excluded_clusters_are_not_restored():
    saved = SimulatedPath({CART: pods(1)}).run(5).fail().run(5).monitor.state
    prober = Prober(FakeProbeTargets(), VirtualClock(), dial, lambda: Scope(exclude=["east"]))
    prober.restore({"west": saved, "east": saved})
    assert prober.paths == {"west": saved.path}
