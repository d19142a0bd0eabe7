"""The commands name an IP family that clients use, and that has never accepted a probe."""

from dataclasses import replace
from itertools import product

import pytest

from replicator.failover.probing.result import Result
from testbed.virtual.virtual_loop import in_virtual_time
from testbed.world.network import Fault
from tests.integration.clustersets import cart_in_mesa
from tests.integration.dual_stack_clusterset import (
    FAMILIES,
    OTHER,
    REPORTED_SECONDS,
    in_modelled_time,
)
from tests.support.slow_cases import slow_after_first
from tests.support.work import counting_calls

REMOTE = "/ab/ab"
MODES = [(), ("west", "north")]
either_family = pytest.mark.parametrize("family", FAMILIES)


def assert_named(reports, family, service="web"):
    for text in reports.values():
        [line] = [line for line in text.splitlines() if f"over {family}" in line]
        assert all(word in line for word in ("never accepted", "north", f"shop/{service}")), text
        assert "west" not in line
        assert f"over {OTHER[family]}" not in text
        assert "cannot check" not in text
        assert "healthy" not in text


def assert_no_family(reports):
    assert [text for text in reports.values() if "IPv" in text] == []


@pytest.mark.parametrize(
    ("family", "service", "node_ports"),
    slow_after_first(product(FAMILIES[::-1], ["web", "api", "db"], MODES)),
)
@in_modelled_time
async def test_a_family_that_the_standbys_link_lacks_is_named_until_it_is_repaired(
    dual_stack, family, service, node_ports
):
    async with dual_stack({service: REMOTE}, node_ports=node_ports) as world:
        world.block("north", family)
        await world.start()
        assert_named(await world.reports(service), family, service)
        for line in ("impact west", "drain west --dry-run", "doctor"):
            done = await world.command(line, at="north")
            assert_named({line: done.out}, family, service)
            assert "from east" in done.out
            assert done.status == (0 if line == "doctor" else 1)
        assert "IPv" not in (await world.command("impact north")).out

        world.repair()
        await world.sleep(REPORTED_SECONDS)
        assert_no_family(await world.reports(service))


@pytest.mark.slow
@either_family
@in_modelled_time
async def test_after_the_drain_doctor_says_that_clients_are_sent_there(dual_stack, family):
    async with dual_stack({"web": REMOTE}) as world:
        world.block("north", family)
        await world.start()
        assert "possibly failing" not in (await world.command("doctor")).out
        await world.drain("west")
        await world.sleep(60)
        assert [world.goes_to("web", one) for one in FAMILIES] == [{"north"}] * 2
        out = (await world.command("doctor")).out
        assert_named({"doctor": out}, family)
        assert "1 service possibly failing for clients in east" in out


@pytest.mark.slow
@either_family
@pytest.mark.parametrize("result", [Result.NO_ROUTE, Result.REFUSED])
@pytest.mark.parametrize("node_ports", MODES)
@in_modelled_time
async def test_a_family_that_is_rejected_is_named_in_one_entry(
    dual_stack, family, result, node_ports
):
    async with dual_stack({"web": REMOTE}, node_ports=node_ports) as world:
        world.block("north", family, result=result)
        await world.start()
        reports = await world.reports("web")
        assert_named(reports, family)
        await world.drain("west")
        causes = (await world.command("doctor -o json")).document["causes"]
        assert len([one for one in causes if family in one["message"]]) == 1


@pytest.mark.slow
@pytest.mark.parametrize("blocked", [("pay",), ("pay", 8080)], ids=["service", "port"])
@in_modelled_time
async def test_a_family_that_works_for_other_services_and_ports_is_named(dual_stack, blocked):
    async with dual_stack({"web": REMOTE, "pay": REMOTE}) as world:
        world.block("north", "IPv6", *blocked)
        await world.start()
        reports = await world.reports("pay")
        assert_named(reports, "IPv6", "pay")
        assert {"a port of shop/pay" in text for text in reports.values()} == {8080 in blocked}
        assert "shop/web" not in reports["doctor"].splitlines()[0]


@pytest.mark.slow
@either_family
@in_modelled_time
async def test_the_only_family_of_a_service_is_named_if_the_link_lacks_it(dual_stack, family):
    async with dual_stack({"web": REMOTE, "pay": REMOTE}) as world:
        world.set_families("east", "web", family)
        world.set_families("east", "pay", OTHER[family])
        world.block("north", family)
        await world.start()
        assert_named(await world.reports("web"), family)


@pytest.mark.slow
@pytest.mark.parametrize("service", ["nats", "etcd"])
@in_modelled_time
async def test_a_family_of_a_headless_service_is_named(dual_stack, service):
    async with dual_stack({}, members={service: REMOTE}) as world:
        world.block("north", "IPv6")
        await world.start()
        assert_named(await world.reports(service), "IPv6", service)


@pytest.mark.slow
@in_modelled_time
async def test_a_family_that_no_link_carries_is_not_blamed_on_the_agent(dual_stack):
    async with dual_stack({"web": REMOTE}) as world:
        world.block("west", "IPv6")
        world.block("north", "IPv6")
        await world.start()
        for text in (await world.reports("web")).values():
            assert "over IPv6" in text
            assert "cannot check" not in text


@pytest.mark.slow
@pytest.mark.parametrize("standby", [False, True])
@in_modelled_time
async def test_a_new_leader_gives_no_all_clear_for_a_drain(dual_stack, standby):
    async with dual_stack({"web": REMOTE}, standby=standby) as world:
        world.block("north", "IPv6")
        await world.start(30)
        await world.replace_leader()
        for _ in range(REPORTED_SECONDS):
            await world.sleep(1)
            done = await world.command("drain west --dry-run")
            assert "over IPv6" in done.out or "still loading" in done.err
        assert_named(await world.reports("web"), "IPv6")


@pytest.mark.slow
@in_modelled_time
async def test_a_dead_family_does_not_hide_a_dead_pod_of_the_other(dual_stack):
    async with dual_stack({"web": "/ab/aabb"}) as world:
        world.block("north", "IPv6")
        await world.start()
        assert "Probes from east" not in (await world.command("impact west")).out
        pod = world.clusters["north"].pods[0]
        world.network.faults.append(Fault("drop", "north", "pod", pod))
        await world.sleep(40)
        out = (await world.command("impact west")).out
        assert "over IPv6" in out
        assert "Probes from east to shop/web in north fail" in out


@pytest.mark.parametrize(
    ("family", "result", "is_only_family", "node_ports"),
    slow_after_first(
        product(FAMILIES[::-1], [Result.NO_ROUTE, Result.LOCAL_ERROR], [False, True], MODES)
    ),
)
@in_modelled_time
async def test_an_agent_whose_pod_lacks_a_family_says_that_it_cannot_check(
    dual_stack, family, result, is_only_family, node_ports
):
    async with dual_stack({"web": REMOTE, "pay": REMOTE}, node_ports=node_ports) as world:
        if is_only_family:
            world.set_families("east", "web", family)
        world.block(family, result=result)
        await world.start()
        for text in (await world.reports("web")).values():
            [line] = [line for line in text.splitlines() if f"cannot check {family}" in line]
            assert "east" in line
            assert "north" not in line
            assert "never accepted" not in text
            assert "Probes from" not in text
        assert (await world.command("doctor")).status == 0


@pytest.mark.slow
@pytest.mark.parametrize("result", [Result.TIMEOUT, Result.NO_ROUTE, Result.LOCAL_ERROR])
@in_modelled_time
async def test_an_ipv4_cluster_hears_nothing_of_the_ipv6_of_others(dual_stack, result):
    async with dual_stack({"web": REMOTE, "db": REMOTE}, members={"etcd": REMOTE}) as world:
        for service in ("web", "db", "etcd"):
            world.set_families("east", service, "IPv4")
        world.east.store.services.families = ("IPv4",)
        world.block("IPv6", result=result)
        await world.start(30)
        for service in ("web", "db", "etcd"):
            reports = await world.reports(service)
            assert [t for t in reports.values() if "over IPv" in t or "cannot check" in t] == []


@pytest.mark.slow
@pytest.mark.parametrize("result", [Result.TIMEOUT, Result.NO_ROUTE, Result.LOCAL_ERROR])
@in_modelled_time
async def test_an_ipv4_clusterset_without_any_route_names_no_family(dual_stack, result):
    async with dual_stack({"web": REMOTE}, families=("IPv4",)) as world:
        world.block(result=result)
        await world.start(30)
        assert_no_family(await world.reports("web"))


@pytest.mark.slow
@pytest.mark.parametrize("node_ports", MODES)
@in_modelled_time
async def test_a_start_a_new_service_and_a_new_leader_raise_no_alarm(dual_stack, node_ports):
    async def watch():
        for _ in range(REPORTED_SECONDS):
            await world.sleep(1)
            assert_no_family(await world.reports("db"))

    async with dual_stack({"web": REMOTE, "db": REMOTE}, node_ports=node_ports) as world:
        world.set_exported("north", "db", exported=False)
        await world.start(0)
        await watch()
        world.set_exported("north", "db", exported=True)
        await watch()
        await world.replace_leader()
        await watch()


@pytest.mark.slow
@in_modelled_time
async def test_services_that_block_skip_or_forbid_probes_name_no_family(dual_stack):
    async with dual_stack(dict.fromkeys(["web", "pay", "vault", "sql"], REMOTE)) as world:
        world.block("pay", "IPv6")
        world.block("sql", "IPv6")
        world.east.annotate("pay", "probe", "false")
        await world.start(30)
        for service in ("pay", "vault", "sql"):
            assert_no_family(await world.reports(service))


@pytest.mark.slow
@pytest.mark.parametrize("change", ["opt-out", "single-stack", "unexported", "outage"])
@in_modelled_time
async def test_the_warning_ends_when_the_family_no_longer_matters(dual_stack, change):
    async with dual_stack({"web": REMOTE}) as world:
        world.block("north", "IPv6")
        await world.start()
        assert "over IPv6" in (await world.command("doctor")).out
        if change == "opt-out":
            world.clusters["north"].annotate("web", "probe", "false")
        elif change == "single-stack":
            world.set_families("east", "web", "IPv4")
        elif change == "unexported":
            world.set_exported("north", "web", exported=False)
        else:
            world.block("north")
        await world.sleep(REPORTED_SECONDS)
        assert_no_family(await world.reports("web"))


@pytest.mark.slow
@pytest.mark.parametrize("result", [Result.NO_ROUTE, Result.TIMEOUT])
@pytest.mark.parametrize(
    ("has_address", "code"), [(True, "family_unverified"), (False, "family_unchecked")]
)
@in_virtual_time
async def test_with_one_remote_cluster_the_kernel_tells_whose_fault_it_is(
    folder, capsys, result, has_address, code
):
    async with cart_in_mesa(folder, capsys) as agents:
        agents.surroundings = replace(agents.surroundings, can_send=lambda _: has_address)
        agents.simulate_probes().fail(lambda probe: ":" in probe.address, result)
        agents.deploy("fjord", "pay", pod=None, ipFamilies=FAMILIES)
        agents.deploy("mesa", "pay", ipFamilies=FAMILIES)
        await agents.settle(REPORTED_SECONDS)
        causes = (await agents.command("doctor", "-o", "json")).document["causes"]
        assert [cause["code"] for cause in causes] == [code]


@pytest.mark.slow
@in_virtual_time
async def test_a_dead_family_costs_a_status_less_than_a_call_per_service(folder, capsys):
    def status():
        with counting_calls() as calls:
            [path] = agents["fjord"].views.status()["routing"]["paths"]
        return calls(), [row["services"]["count"] for row in path.get("unverified_families", ())]

    async with cart_in_mesa(folder, capsys) as agents:
        for name, number in product(agents.names, range(200)):
            agents.deploy(name, f"s{number}", ipFamilies=FAMILIES)
            agents.dropped.add(agents.addresses("mesa", f"s{number}")[1])
        await agents.settle(30)
        dead, reported = status()
        agents.dropped.clear()
        await agents.settle(30)
        healthy, remaining = status()
    assert (reported, remaining) == ([200], [])
    assert dead - healthy < 200
