"""The many services of namespace ``ci`` do not hide ``shop/cart`` in a report."""

import pytest

from replicator.reports.views import traces
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.clustersets import cart_in_mesa

FAULTS = {
    "no-pod": {"pod": None},
    "unready": {"pod": "unready"},
    "mistyped-opt-in": {"annotations": {"replicator.dev/globl": "true"}},
    "forbidden-address": {"addresses": ["127.0.0.1"]},
}


def deploy_previews(agents, cluster, count, **fields):
    agents.stores[cluster].put({"kind": "Namespace", "metadata": {"name": "ci"}})
    for number in range(count):
        agents.deploy(cluster, f"app{number}", namespace="ci", **fields)


@pytest.mark.parametrize(
    ("fault", "previews", "limit"),
    [
        *((fault, 12, 8) for fault in FAULTS),
        pytest.param("no-pod", 150, traces.MAX_TRACED, marks=pytest.mark.slow),
    ],
)
@in_virtual_time
async def test_a_service_is_named_beside_many_with_its_fault_in_another_namespace(
    folder, capsys, monkeypatch, fault, previews, limit
):
    monkeypatch.setattr(traces, "MAX_TRACED", limit)
    async with cart_in_mesa(folder, capsys) as agents:
        for cluster in agents.names:
            deploy_previews(agents, cluster, previews, **FAULTS[fault])
            agents.deploy(cluster, **FAULTS[fault])
        await agents.settle()
        commands = ["doctor", "doctor -o json", "status -o json"]
        if "pod" in FAULTS[fault]:  # The text of status leaves out warnings about inputs.
            commands.append("status")
        for command in commands:
            assert "shop/cart" in (await agents.command(*command.split())).out, command
        assert "shop/cart" in str(await agents.query("fjord", "items", "causes"))


@in_virtual_time
async def test_doctor_names_a_service_after_merging_another_clusters_examples(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        deploy_previews(agents, "fjord", 6, pod=None)
        agents.deploy("mesa", "till", pod=None)
        await agents.settle()
        assert "shop/till" in (await agents.command("doctor")).out
