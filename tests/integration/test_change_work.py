"""One changed pod costs as much with UDP, Cilium or node agents as without them."""

import pytest

from bench.release_calls import TCP, UDP, per_change, per_leader_change
from testbed.virtual.virtual_loop import in_virtual_time


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [{"ports": UDP}, {"ports": TCP + UDP}, {"cilium": True}],
    ids=["UDP", "TCP and UDP", "Cilium"],
)
@pytest.mark.parametrize("in_use", [True, False], ids=["in use", "in reserve"])
@in_virtual_time
async def test_a_change_takes_few_more_calls_than_with_tcp_under_kube_proxy(in_use, options):
    plain = await per_change(2000, in_use=in_use)
    assert await per_change(2000, in_use=in_use, **options) <= 1.1 * plain


@pytest.mark.slow
@in_virtual_time
async def test_node_agents_add_little_to_a_change_among_a_thousand_services():
    without = await per_leader_change(1000, node_agents=False)
    assert await per_leader_change(1000, node_agents=True) <= 1.15 * without
