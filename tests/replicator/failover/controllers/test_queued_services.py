"""Remote changes queue only the services whose objects they can affect."""

import pytest

from clusters.model import GlobalService, LocalService
from clusters.runtime.work_queue import WorkQueue
from clusters.settings import NamespaceFilter
from tests.clusters.makers import CART, slice_of
from tests.support.clock import FakeClock
from tests.support.routing import FakeRemoteView, StaticCluster, planner_of

ELSEWHERE = NamespaceFilter(("other",))


@pytest.mark.parametrize(
    ("state", "queued"),
    [
        (set(), False),
        ({"global"}, True),
        ({"crd"}, True),
        ({"written"}, True),
        ({"directory"}, True),
        ({"starting"}, True),
        ({"global", "crd", "excluded"}, False),
        ({"written", "excluded"}, True),
    ],
)
def test_a_remote_change_queues_a_service_only_if_it_is_or_was_imported(state, queued):
    clock, touched = FakeClock(), []
    joined = GlobalService("uid", ()) if "global" in state else None
    owned = [slice_of("cart-a")] if "written" in state else []
    cluster = StaticCluster(lambda key: LocalService(key, global_service=joined), lambda _: owned)
    planner = planner_of(
        *(cluster, FakeRemoteView(), clock, queue := WorkQueue(clock)),
        mcs="directory" not in state,
        namespaces=ELSEWHERE if "excluded" in state else NamespaceFilter(),
    )
    planner.inventory.listed = "starting" not in state
    planner.inventory.imports_served = "crd" in state
    planner.router.subscribe(touched.extend)
    planner.reroute([CART], "mesa")
    assert len(queue) == queued
    assert touched == [CART], "xDS and discovery clients may ask for any service"
