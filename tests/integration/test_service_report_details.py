"""The lines around a service's cause agree with it, and a refusing standby is reported early."""

import pytest

from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.clustersets import cart_in_mesa


@in_virtual_time
async def test_a_wrong_target_port_that_only_a_peer_probes_is_named_everywhere(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        agents.deploy("fjord")
        agents.deploy("mesa", target=80)
        await agents.settle(30)
        cause = "because port 80 of its endpoints in mesa refuses connections"
        for cluster in agents.names:
            done = await agents.command("doctor", at=cluster)
            headline, detail, step, *_ = done.out.splitlines()
            assert headline == f"shop/cart: warning: a failover cannot work {cause}"
            assert "clients in mesa may be failing already" in detail
            assert "targetPort in mesa" in step
            assert "never accepted" not in done.out
            assert done.status == 0
        assert cause in (await agents.command("explain", "shop/cart")).out
        agents.deploy("mesa")
        await agents.settle()
        assert (await agents.command("doctor", "-o", "json")).document["causes"] == []


@in_virtual_time
async def test_differing_ports_date_the_failure_and_do_not_deny_the_ready_pod(folder, capsys):
    async with cart_in_mesa(folder, capsys) as agents:
        agents.deploy("mesa")
        await agents.settle()
        agents.deploy("mesa", ports=["web/TCP"])
        await agents.settle()
        assert "mesa has web/TCP; failing since " in (await agents.command("doctor")).out
        explained = await agents.command("explain", "shop/cart")
        assert "no cluster has one that they can use" in explained.out


@pytest.mark.parametrize("pods", [{"pod": None}, {}], ids=["without pods", "with a ready pod"])
@in_virtual_time
async def test_explain_says_that_an_unannotated_service_does_not_follow_discovery(
    folder, capsys, pods
):
    async with cart_in_mesa(folder, capsys) as agents:
        agents.deploy("fjord", annotations={}, **pods)
        await agents.settle()
        explained = await agents.command("explain", "shop/cart")
        assert "HTTP discovery (not for clients of a Service): New connections" in explained.out


@pytest.mark.parametrize("has_relay", [False, True])
@in_virtual_time
async def test_a_rejected_link_explains_dark_pods_unless_a_relay_updates_them(
    folder, capsys, has_relay
):
    names = ("fjord", "mesa", "tundra") if has_relay else ("fjord", "mesa")
    async with cart_in_mesa(folder, capsys, names) as agents:
        await agents.settle()
        await agents.configure("mesa", tls={"refused": ["fjord"]})
        await agents.settle()
        for service in ("cart", "web"):
            agents.dropped.update(agents.addresses("mesa", service))
        await agents.settle(25)
        done = await agents.command("doctor")
        headline, impact, *_ = done.out.splitlines()
        assert ("pods unreachable" if has_relay else "reject") in headline, done.out
        assert "failing for clients in fjord (shop/cart)" in impact
        assert ("last known pods of mesa fail probes" in done.out) != has_relay
