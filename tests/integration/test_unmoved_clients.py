"""No report says that clients have moved, or that nothing happened, unless that is known."""

from types import SimpleNamespace

import pytest

from testbed.virtual.api_server_harness import ApiServerHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.clustersets import as_operator
from tests.integration.drain_fixtures import with_backend, with_selector
from tests.support.slow_cases import slow_after_first

pytestmark = pytest.mark.extended
NAMES = "fjord", "mesa", "tundra"


async def evacuation_notice(agents):
    notices = (await agents.document("doctor"))["notices"]
    [message] = (row["message"] for row in notices if row["code"] == "cluster_excluded")
    return message


@pytest.mark.parametrize(("deploy", "silent"), [(with_selector, "mesa"), (with_backend, "tundra")])
@in_virtual_time
async def test_doctor_does_not_confirm_an_evacuation_for_a_silent_cluster(
    tmp_path, capsys, monkeypatch, deploy, silent
):
    async with ApiServerHarness(tmp_path, NAMES, capsys) as agents:
        deploy(agents)
        await agents.settle()
        as_operator(agents, monkeypatch)
        await agents.command("drain", "mesa", "--evacuate")
        await agents.kill(silent)
        message = await evacuation_notice(agents)
        assert message.startswith("mesa may be only partly evacuated by oncall")
        assert message.endswith(f": it is unknown whether clients in {silent} moved")
        for subject in ([], ["shop/cart"]):
            printed = (await agents.command("history", *subject)).out
            assert ("requested" in printed, "evacuated" in printed) == (True, False)


@in_virtual_time
async def test_an_agent_that_is_still_loading_does_not_confirm_an_evacuation(
    tmp_path, capsys, monkeypatch
):
    async with ApiServerHarness(tmp_path, NAMES[:2], capsys) as agents:
        with_backend(agents)
        await agents.settle()
        as_operator(agents, monkeypatch)
        await agents.command("drain", "mesa", "--evacuate", "--wait")
        assert (await evacuation_notice(agents)).startswith("mesa is evacuated")
        router = agents["mesa"].local.imports.router
        monkeypatch.setattr(router, "_restored", lambda: False)
        router.current = False
        assert (await evacuation_notice(agents)).endswith("whether clients in mesa moved")


@pytest.mark.parametrize("option", slow_after_first(["--dry-run", "--wait", "--for=1h"]))
@in_virtual_time
async def test_a_plain_drain_names_the_local_clients_and_the_step_that_moves_each(
    tmp_path, capsys, monkeypatch, option
):
    async with ApiServerHarness(tmp_path, NAMES[:2], capsys) as agents:
        agents.deploy_everywhere("api")
        with_backend(agents, "web")
        await agents.settle()
        as_operator(agents, monkeypatch)
        done = await agents.command("drain", "mesa", option)
        text = done.out + done.err
        assert done.status == 0
        assert "clients of shop/api stay on mesa; they use the Service's own selector" in text
        assert "scaling the pods to zero or by making the selector match none" in text
        assert "clients of shop/web stay on mesa; to move them, repeat the drain with --ev" in text
        assert ("mesa is drained, but its own clients stay" in text) == (option != "--dry-run")

        one_service = "drain", "mesa", "--service", "shop/web", option
        own_clients = (await agents.document(*one_service))["own_clients"]
        assert own_clients == [{"service": "shop/web", "obstacle": None}]
        await agents.command("drain", "mesa", "--evacuate")
        assert (await agents.document(*one_service))["own_clients"] == []


@in_virtual_time
async def test_a_drain_offers_no_step_that_would_not_work_and_admits_a_missing_answer(
    tmp_path, capsys
):
    async with ApiServerHarness(tmp_path, NAMES[:2], capsys) as agents:
        with_backend(agents, clusters=["mesa"])
        await agents.settle()
        printed = (await agents.command("drain", "mesa", "--dry-run")).out
        assert "--evacuate would not move them either: no other cluster takes" in printed
        await agents.kill("mesa")
        done = await agents.command("drain", "mesa", "--dry-run")
        assert "a drain leaves mesa's own clients there, and mesa could not name them" in done.out


@pytest.mark.parametrize("second", [("--service", "shop/cart"), ("--for", "1h")])
@in_virtual_time
async def test_a_second_drain_keeps_the_time_at_which_the_traffic_moved(
    tmp_path, capsys, monkeypatch, second
):
    async def drain(*options):
        now_ns = agents.clock.wall_ns()
        monkeypatch.setattr("replicator.cli.signing.time", SimpleNamespace(time_ns=lambda: now_ns))
        assert (await agents.command("drain", "mesa", *options)).status == 0

    async def since():
        [group] = (await agents.document("status"))["routing"]["affected"]
        [route] = (await agents.document("explain", "shop/cart"))["routes"]
        return [int(group["since"]), int(route["since"])]

    async with ApiServerHarness(tmp_path, NAMES, capsys) as agents:
        spread = {"replicator.dev/global": "true", "replicator.dev/affinity": "none"}
        for cluster in NAMES:
            agents.deploy(cluster, annotations=spread)
        await agents.settle(40)
        as_operator(agents, monkeypatch)
        await drain()
        moved = await since()
        await agents.clock.sleep(60)
        await drain(*second)
        assert await since() == pytest.approx(moved, abs=10**9, rel=0)


@pytest.mark.slow
@in_virtual_time
async def test_doctor_names_stopped_local_pods_beside_their_lost_backup(tmp_path, capsys):
    async with ApiServerHarness(tmp_path, NAMES[:2], capsys) as agents:
        agents.deploy_everywhere("cart")
        await agents.settle(40)
        agents.deploy("fjord", "cart", pod="unready")
        agents.dropped.update(agents.addresses("mesa", "cart"))
        await agents.clock.sleep(40)
        printed = (await agents.command("doctor")).out
        assert "in addition, fjord has no ready endpoints for shop/cart" in printed
        assert "mesa" in printed.splitlines()[0]
