"""`status` names `doctor`'s cause during an outage, and `history` shows the outage afterwards."""

from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.probed_clusterset import ProbedClusterset, probed_clusterset

NAMES = "east", "north", "west"


@in_virtual_time
async def test_status_of_an_isolated_cluster_gives_the_one_cause_that_doctor_gives(
    tmp_path, capsys
):
    async with probed_clusterset(tmp_path, capsys, NAMES, "cart") as agents:
        agents.drop_uplink("east")
        agents.cut_links("east")
        await agents.clock.sleep(30)
        (cause,) = await agents.causes("east")
        assert "check the uplink of east" in cause["cure"]
        for form in ("table", "wide", "json"):
            done = await agents.command_at("east", "status", "-o", form)
            assert done.status == 1
            assert done.error.startswith(f"cluster east: {cause['message']}")
            assert done.error.endswith(cause["cure"])
            assert ("check the nodes of" in done.out) == (form == "json")
            assert ("FINDING  peer west" in done.out) == (form == "wide")
        assert "traffic returns automatically when north, west recover" in done.out


@in_virtual_time
async def test_history_shows_a_past_outage_and_its_failover_only_for_its_services(tmp_path, capsys):
    async with ProbedClusterset(tmp_path, NAMES, capsys) as agents:
        agents.run_everywhere("cart")
        agents.run_service("north", "mail")
        await agents.settle()
        began = agents.clock.wall_ns()
        agents.drop_uplink("west")
        await agents.clock.sleep(15)
        repaired = agents.clock.wall_ns()
        agents.repair()
        await agents.clock.sleep(40)
        words = "history", "shop/cart", "--at=east", "-o", "json"
        routes = (await agents.command_at("north", *words)).document["routes"]
        first, *_, last = routes["items"]
        assert (first["outcome"], last["outcome"]) == ("failover", "normal")
        assert int(routes["since"]) < began < int(first["at"]) < repaired < int(last["at"])
        text = (await agents.command_at("east", "history", "shop/cart")).out
        assert "verdict: west is unreachable" in text
        assert "New connections go to east, north because west is unreachable." in text
        assert "verdict: no verdict remains on the endpoints in west" in text
        assert "Failovers of this cluster's clients are listed since " in text
        assert "west" not in (await agents.command_at("east", "history", "shop/mail")).out
        assert "has no route" in (await agents.command_at("east", "history", "shop/gone")).out
