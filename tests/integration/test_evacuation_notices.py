"""`doctor` calls an evacuation partial exactly when `drain --evacuate` does."""

import pytest

from testbed.virtual.api_server_harness import ApiServerHarness
from testbed.virtual.modelled_clusters import GLOBAL
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.clustersets import as_operator
from tests.integration.database_fixtures import deploy_database
from tests.integration.drain_fixtures import with_backend, with_selector
from tests.support.slow_cases import slow_except_every

pytestmark = pytest.mark.extended


def without_other_pods(agents):
    with_backend(agents, clusters=["mesa"])


def with_a_slice_of_another_controller(agents):
    with_backend(agents)
    pods = agents.clusters.addresses("mesa", "cart-local")
    backend = GLOBAL | {"replicator.dev/backend": "cart-local"}
    agents.deploy("mesa", "cart", selector=None, annotations=backend, addresses=pods)


def with_members(agents):
    for cluster in agents.names:
        deploy_database(agents, cluster, exported=False)


@pytest.mark.parametrize(
    ("deploy", "options", "is_partial"),
    slow_except_every(
        3,
        [
            (with_selector, [], True),
            (with_selector, ["--service", "shop/cart"], True),
            (with_selector, ["--service", "shop/web"], False),
            (with_backend, [], False),
            (without_other_pods, [], True),
            (with_a_slice_of_another_controller, [], True),
            (with_members, [], False),
        ],
    ),
)
@in_virtual_time
async def test_doctor_names_the_clients_that_an_evacuation_has_left(
    tmp_path, capsys, monkeypatch, deploy, options, is_partial
):
    async with ApiServerHarness(tmp_path, ("fjord", "mesa"), capsys) as agents:
        with_backend(agents, "web")
        deploy(agents)
        await agents.settle()
        as_operator(agents, monkeypatch)
        done = await agents.command("drain", "mesa", "--evacuate", *options)
        assert ("only partly evacuated" in done.out) == is_partial
        await agents.clock.sleep(5)
        for asked in agents.names:
            notices = (await agents.document("doctor", at=asked))["notices"]
            [message] = (row["message"] for row in notices if row["code"] == "cluster_excluded")
            state = "is only partly evacuated" if is_partial else "is evacuated"
            assert f"mesa {state} by oncall" in message
            assert message.endswith(": clients of shop/cart in mesa stay") == is_partial
