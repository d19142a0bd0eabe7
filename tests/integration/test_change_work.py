"""One changed pod of a large service costs as much with UDP or Cilium as without them."""

import pytest

from bench.release_calls import TCP, UDP, per_change
from testbed.virtual.virtual_loop import in_virtual_time


@pytest.mark.slow
@pytest.mark.parametrize(
    ("in_use", "options"),
    [(True, {"ports": UDP}), (False, {"ports": TCP + UDP}), (True, {"cilium": True})],
    ids=["UDP", "TCP and UDP in reserve", "Cilium"],
)
@in_virtual_time
async def test_a_change_takes_few_more_calls_than_with_tcp_under_kube_proxy(in_use, options):
    plain = await per_change(2000, in_use=in_use)
    assert await per_change(2000, in_use=in_use, **options) <= 1.1 * plain
