"""The packet loss that routing is told about."""

from random import Random

import pytest

from testbed.virtual.virtual_loop import in_virtual_time
from tests.replicator.failover.probing.replicas import Replicas, losing
from tests.support.probing import CART, VAULT, SimulatedPath, pods


@pytest.mark.extended
def test_severe_loss_that_eases_keeps_its_peak():
    path, rng = SimulatedPath({CART: pods(10), VAULT: pods(10, "10.1.1.")}).run(5), Random(0)
    peak = path.fail(lambda _: rng.random() < 0.7).run(60).monitor.path.loss.highest
    eased = path.fail(lambda _: rng.random() < 0.4).run(120).monitor.path.loss
    assert eased.percent < 60 <= peak <= eased.highest


@pytest.mark.extended
@in_virtual_time
async def test_a_standby_that_loses_more_than_the_leader_does_not_decide_a_paired_probe():
    replicas = await Replicas().run(5)
    replicas.prober._senders["west"].opinion.wants_pair = lambda _: True
    await replicas.run(40, standby=losing(0.7, seed=0))
    assert replicas.sent["standby"] > 40
    assert (replicas.ever_set_aside, replicas.most_loss) == (set(), 0)
