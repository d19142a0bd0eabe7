"""`status` names `doctor`'s cause during an outage, and `history` shows the outage afterwards."""

import pytest

from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.clustersets import healthy_clusterset
from tests.integration.diagnoses import causes_at

NAMES = "east", "north", "west"


@pytest.mark.slow
@in_virtual_time
async def test_status_of_an_isolated_cluster_gives_the_one_cause_that_doctor_gives(
    tmp_path, capsys
):
    async with healthy_clusterset(tmp_path, capsys, NAMES, "cart") as agents:
        agents.faults.drop_uplink("east")
        agents.cut_links("east")
        await agents.clock.sleep(30)
        (cause,) = await causes_at(agents, "east")
        assert "check the uplink of east" in cause["cure"]
        for form in ("table", "wide", "json"):
            done = await agents.command("status", "-o", form, at="east")
            assert done.status == 1
            assert done.error.startswith(f"cluster east: {cause['message']}")
            assert done.error.endswith(cause["cure"])
            assert ("check the nodes of" in done.out) == (form == "json")
            assert ("FINDING  peer west" in done.out) == (form == "wide")
        assert "traffic returns automatically when north, west recover" in done.out


@in_virtual_time
async def test_history_shows_a_past_outage_and_its_failover_only_for_its_services(tmp_path, capsys):
    async with AgentHarness(tmp_path, NAMES, capsys, probes=True) as agents:
        agents.deploy_everywhere("cart")
        agents.deploy("north", "mail")
        await agents.settle()
        began = agents.clock.wall_ns()
        agents.faults.drop_uplink("west")
        await agents.clock.sleep(15)
        repaired = agents.clock.wall_ns()
        agents.faults.repair()
        await agents.clock.sleep(40)
        words = "history", "shop/cart", "--at=east", "-o", "json"
        routes = (await agents.command(*words, at="north")).document["routes"]
        first, *_, last = routes["items"]
        assert (first["outcome"], last["outcome"]) == ("failover", "normal")
        assert int(routes["since"]) < began < int(first["at"]) < repaired < int(last["at"])
        text = (await agents.command("history", "shop/cart", at="east")).out
        assert "verdict: west is unreachable" in text
        assert "New connections go to east, north because west is unreachable." in text
        assert "verdict: west is reachable again" in text
        assert "Failovers of this cluster's clients are listed since " in text
        assert "west" not in (await agents.command("history", "shop/mail", at="east")).out
        assert "has no route" in (await agents.command("history", "shop/gone", at="east")).out
