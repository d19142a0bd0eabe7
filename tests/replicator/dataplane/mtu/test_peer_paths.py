"""The repeated tests of the paths to peers, and their findings."""

from random import Random

import pytest

from replicator.gossip.transport.segments import Exchange
from testbed.virtual.virtual_loop import in_virtual_time
from tests.replicator.dataplane.mtu.peer_harness import running


@in_virtual_time
async def test_a_black_hole_is_reported_while_the_link_is_up_and_until_it_is_repaired():
    async with running() as mesa:
        assert await mesa.after(6) == []
        mesa.outcome = lambda full: Exchange.STALLED if full else Exchange.COMPLETED
        assert (await mesa.after(299), mesa.narrow) == ([("link_mtu", "mesa")], {"mesa"})
        mesa.links = {}
        assert await mesa.after(10) == []
        mesa.links, mesa.outcome = {"mesa": 0.04}, lambda _: Exchange.COMPLETED
        assert (await mesa.after(10), mesa.narrow) == ([], set())


@pytest.mark.parametrize(
    "outcomes",
    [[Exchange.STALLED], [Exchange.FAILED], [Exchange.STALLED] + [Exchange.COMPLETED] * 4],
    ids=["frozen", "one-way", "lossy"],
)
@in_virtual_time
async def test_failures_that_do_not_depend_on_size_are_no_black_hole(outcomes):
    async with running() as mesa:
        rng = Random(0)
        mesa.outcome = lambda _: rng.choice(outcomes)
        assert not any([await mesa.after(4) for _ in range(300)])


@pytest.mark.parametrize("outcome", [Exchange.COMPLETED, Exchange.FAILED])
@in_virtual_time
async def test_tests_back_off_until_someone_asks(outcome):
    async with running() as mesa:
        mesa.outcome = lambda _: outcome
        await mesa.after(400)
        mesa.exchanges = 0
        await mesa.after(2800)
        assert mesa.exchanges == 10
        mesa.paths.start_again("mesa")
        await mesa.after(5)
        assert mesa.exchanges == 11
