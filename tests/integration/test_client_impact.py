"""``status``, ``doctor`` and ``explain`` lead with the effect of a fault on clients."""

import json
import shutil
from pathlib import Path

import yaml

from clusters.model import Remark, ServiceKey
from replicator.failover.probing.reachability import Result
from replicator.failover.routing.model import Output, Reason, RouteOutcome, Summary
from replicator.gossip.origins.decisions import DRAIN
from replicator.reports.diagnosis.findings import assess, notices_of
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration import faults
from tests.integration.agent_pair import CART, run_cli, two_clusters


@in_virtual_time
async def test_unreachable_cluster_is_reported_until_it_recovers(tmp_path, capsys):
    async with two_clusters(tmp_path) as agents:
        views = agents["fjord-a"].views
        await faults.pod_network_cut(agents)
        await agents.clock.sleep(10)
        doctor = await run_cli(agents, capsys, "doctor")
        moved = "shop/cart: new connections go to fjord because mesa is unreachable (since "
        assert doctor.status == 1
        cause, impact, *_ = doctor.out.splitlines()
        assert cause.startswith("path from fjord to mesa: pods unreachable since ")
        assert impact == (
            "    1 service failing for clients in fjord (shop/pay); "
            "1 service served by other endpoints for clients in fjord (shop/cart)"
        )
        assert "shop/mail: clients in fjord have no ready endpoint" in doctor.out
        wide = await run_cli(agents, capsys, "doctor", "-o", "wide")
        assert wide.out.startswith(cause)
        assert moved in wide.out
        status = await run_cli(agents, capsys, "status")
        assert status.status == 1
        assert status.out.startswith("ROUTES     1 failover, 1 last resort, 1 no endpoints\n")
        assert moved in status.out
        explain = await run_cli(agents, capsys, "explain", "shop/pay")
        assert explain.out.splitlines()[0].endswith("because its endpoints in mesa fail probes")
        assert "EndpointSlices: New connections go to mesa as a last resort" in explain.out
        routing = views.status()["routing"]
        assert {one["since"] for one in routing["affected"]} == {routing["paths"][0]["since"]}
        assert b'routed_services{fault="true",outcome="last_resort"} 1.0' in views.metrics()
        faults.probes_return(agents, Result.ACCEPTED)
        await agents.clock.sleep(5)
        recovering = (await run_cli(agents, capsys, "doctor")).out
        assert "it responds again, but must do so for 10 s\n    no action is needed" in recovering
        await agents.clock.sleep(25)
        (unready,) = assess(views.status())
        assert (unready.facts.services.names, unready.exit_status) == (("shop/mail",), 1)
        assert b'routed_services{fault="true",outcome="last_resort"} 0.0' in views.metrics()


@in_virtual_time
async def test_doctor_and_status_report_an_unreachable_zone_until_it_recovers(tmp_path, capsys):
    async with two_clusters(tmp_path) as agents:
        views = agents["fjord-a"].views
        await faults.zone_cut(agents)
        await agents.clock.sleep(6)
        doctor = await run_cli(agents, capsys, "doctor")
        status = await run_cli(agents, capsys, "status")
        assert (doctor.status, status.status) == (1, 1)
        assert doctor.out.startswith("cluster mesa: zone mesa-1a unreachable since")
        assert "check that zone's nodes" in doctor.out
        assert "reachable except mesa-1a" in status.out
        routing = views.status()["routing"]
        (path,), (affected,) = routing["paths"], routing["affected"]
        assert path["unreachable_zones"] == [
            {"zone": "mesa-1a", "since": affected["since"], "refused": False}
        ]
        assert "shop/pay" in path["serves"]["names"]
        assert b'zone_unreachable{cluster="mesa",zone="mesa-1a"} 1.0' in views.metrics()
        faults.probes_return(agents, Result.ACCEPTED)
        await agents.clock.sleep(30)
        assert assess(views.status()) == []
        assert b'zone_unreachable{cluster="mesa",zone="mesa-1a"} 0.0' in views.metrics()


@in_virtual_time
async def test_doctor_warns_but_exits_0_when_probes_are_off_or_have_never_succeeded(
    tmp_path, capsys
):
    async with two_clusters(tmp_path) as agents:
        await agents.clock.sleep(5)
        disabled = await run_cli(agents, capsys, "doctor")
        assert "note: automatic failover is off for every remote cluster: probes." in disabled.out
        assert (await run_cli(agents, capsys, "doctor", "-o", "json")).document["items"] == []
        faults.probes_return(agents, Result.TIMEOUT)
        await agents.clock.sleep(10)
        blocked = await run_cli(agents, capsys, "doctor")
        assert blocked.out.startswith("path from fjord to mesa: warning: no probe has been accept")
        assert (disabled.status, blocked.status) == (0, 0)
        assert "Nothing is wrong" not in disabled.out + blocked.out


@in_virtual_time
async def test_traffic_to_a_silent_cluster_is_reported_even_after_state_loss(tmp_path, capsys):
    async with two_clusters(tmp_path) as agents:
        await agents.kill("mesa-a")
        await agents.clock.sleep(30)
        route = (await run_cli(agents, capsys, "explain", "shop/cart")).out
        assert "mesa has been silent for" in route
        assert ("replicator impact mesa" in route, "replicator drain" in route) == (True, False)
        before = await run_cli(agents, capsys, "doctor")
        await agents.stop("fjord-a")
        shutil.rmtree(tmp_path / "fjord-a" / "state")
        await agents.start_all("fjord-a")
        await agents.clock.sleep(5)
        for doctor in (before, await run_cli(agents, capsys, "doctor")):
            cause, impact, _, cure, *_ = doctor.out.splitlines()
            assert cause.startswith("path between fjord and mesa: the agents are not connected")
            assert impact == "    1 service possibly failing for clients in fjord (shop/cart)"
            assert cure.endswith("if mesa is down, run `replicator drain mesa`")
        explain = await run_cli(agents, capsys, "explain", "shop/cart/10.40.1.1")
        assert explain.status == 0
        assert "mesa is known only from EndpointSlices" in explain.out


@in_virtual_time
async def test_status_dates_a_failover_from_a_stale_cluster_from_when_it_became_stale(tmp_path):
    async with two_clusters(tmp_path, stale={"policy": "not-ready", "after": "10s"}) as agents:
        await agents.kill("mesa-a")
        killed = agents.clock.wall_ns()
        await agents.clock.sleep(30)
        (group,) = agents["fjord-a"].views.status()["routing"]["affected"]
        assert (group["causes"], group["fault"]) == ({"mesa": "stale"}, True)
        assert 7e9 < int(group["since"]) - killed < 12e9


async def test_status_reports_a_drain_as_a_notice_with_the_time_of_the_decision(agents):
    agents.export("fjord", "10.20.1.1")
    await agents.start_all()
    await agents.wait_replicated("fjord", "10.20.1.1")
    decision = await agents.decide("mesa", DRAIN, "fjord", "drained")
    await agents.until(lambda: agents["mesa"].views.status()["routing"]["affected"])
    status = {"routing": agents["mesa"].views.status()["routing"]}
    assert status["routing"]["affected"][0]["since"] == decision["at"]
    assert assess(status) == []
    assert "last resort: fjord is drained" in notices_of(status)[0].message


@in_virtual_time
async def test_status_truncates_thousands_of_affected_services_and_keeps_a_rare_warning(tmp_path):
    async with two_clusters(tmp_path) as agents:
        parts = agents["fjord-a"]
        planner = parts.local.imports.planner
        for number in range(3000):
            key = ServiceKey("shop", f"s{number}")
            summary = Summary(
                RouteOutcome.FAILOVER, (f"c{number % 30}",), {"mesa": Reason.UNREACHABLE}
            )
            planner.router.summaries[key] = {Output.GLOBAL: summary, Output.IMPORT: summary}
            planner.warnings[key] = [Remark("Common", f"Overlap {number}.")]
        planner.warnings[CART] = [Remark("Rare", "Invalid policy.")]
        status = parts.views.status()
        routing = status["routing"]
        assert (routing["outcomes"]["failover"], routing["affected_omitted"]) == (3000, 2000)
        assert len(json.dumps(routing)) < 10_000
        assert "not listed: 2000" in notices_of(status)[0].message
        assert "shop/cart: Invalid policy" in map(str, assess(status))
        assert parts.views.explanations.explain(CART, None)["warnings"] == ["Invalid policy."]


def test_every_alert_has_a_runbook():
    root = Path(__file__).parents[2]
    (group,) = yaml.safe_load((root / "deploy/chart/files/alerts.yaml").read_text())["groups"]
    lines = (root / "docs/operations/runbooks.md").read_text().splitlines()
    headings = {line.removeprefix("## ") for line in lines if line.startswith("## Replicator")}
    assert headings == {rule["alert"] for rule in group["rules"]}


@in_virtual_time
async def test_silent_cluster_stays_reported_when_its_connection_times_out(tmp_path):
    async with two_clusters(tmp_path) as agents:
        agents.freeze("mesa-a")
        await agents.clock.sleep(6)
        codes = []
        for _ in range(25):
            codes.append(assess(agents["fjord-a"].views.status())[0].code)
            await agents.clock.sleep(1)
        assert codes == ["traffic_to_silent_cluster"] * 25
