"""Whole agents around a service that is blocked in a reachable cluster."""

import asyncio
from random import Random

import pytest
import yaml

from clusters.model import ServiceKey
from replicator.failover.probing.prober import Scope
from replicator.failover.routing.model import Output
from testbed.virtual.probe_dialer import ProbeDialer
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.agent_pair import run_cli, two_clusters

PAY = {"mesa": "10.41.0.1", "fjord": "10.21.0.1"}


def export_pay(agents, *more_in_mesa):
    for cluster, address in PAY.items():
        source = agents.folder / cluster / "source"
        document = yaml.safe_load((source / "cart-aa1.yaml").read_text().replace("cart", "pay"))
        addresses = [address, *more_in_mesa] if cluster == "mesa" else [address]
        document["endpoints"] = [{"addresses": [one]} for one in addresses]
        (source / "pay.yaml").write_text(yaml.safe_dump(document))


def probe(agents, *blocked, **scope):
    dial = ProbeDialer(waits=False).fail(lambda one: one.address in blocked)
    prober = agents["fjord-a"].failover.prober
    prober._dial, prober._scope = dial, lambda: Scope(**scope)


def ready(agents):
    return set(agents.ready_addresses("fjord"))


@in_virtual_time
async def test_blocked_service_is_turned_off_and_named_until_the_setting_ends_its_verdict(
    tmp_path, capsys
):
    async with two_clusters(tmp_path) as agents:
        export_pay(agents)
        probe(agents)
        await asyncio.sleep(15)
        before = ready(agents)
        probe(agents, PAY["mesa"])
        await asyncio.sleep(13)
        assert before - ready(agents) == {PAY["mesa"]}
        doctor = await run_cli(agents, capsys, "doctor")
        assert doctor.status == 1
        assert doctor.out.startswith("cluster mesa: shop/pay no longer accepts probes since ")
        probe(agents, PAY["mesa"], services=False)
        await asyncio.sleep(3)
        assert ready(agents) == before


@in_virtual_time
async def test_dead_pod_is_turned_off_and_named_until_it_answers(tmp_path, capsys):
    async with two_clusters(tmp_path) as agents:
        export_pay(agents, "10.41.0.2")
        probe(agents)
        await asyncio.sleep(15)
        before = ready(agents)
        probe(agents, "10.41.0.2")
        await asyncio.sleep(12)
        assert ready(agents) == before - {"10.41.0.2"}
        cause = "cluster mesa: some endpoints of shop/pay fail probes (10.41.0.2)"
        doctor = await run_cli(agents, capsys, "doctor")
        assert doctor.status == 1
        assert "cluster mesa: some endpoints of shop/pay fail probes (10.41.0.2)" in doctor.out
        assert cause in (await run_cli(agents, capsys, "explain", "shop/pay")).out
        probe(agents)
        await asyncio.sleep(24)
        assert ready(agents) == before
        assert "fail probes" not in (await run_cli(agents, capsys, "doctor")).out


@in_virtual_time
async def test_impact_names_a_service_that_never_accepted_a_probe_where_it_would_move(
    tmp_path, capsys
):
    async with two_clusters(tmp_path) as agents:
        export_pay(agents)
        probe(agents, *PAY.values())  # If the local pod answered, clients would leave mesa.
        await asyncio.sleep(20)
        assert PAY["mesa"] in ready(agents)
        doctor = await run_cli(agents, capsys, "doctor")
        assert doctor.status == 0
        assert doctor.out.startswith("cluster mesa: warning: 1 service never accepted a probe")
        assert "replicator.dev/probe" in doctor.out
        # A drain moves only the local clients that use discovery.
        agents["fjord-a"].views.drains.imports.router.route(
            ServiceKey("shop", "pay"), Output.DISCOVERY
        )
        drain = await run_cli(agents, capsys, "drain", "fjord", "--dry-run")
        assert "Probes from fjord to shop/pay in mesa fail" in drain.out


@pytest.mark.slow
@in_virtual_time
async def test_heavy_packet_loss_moves_traffic_and_is_named_until_it_ends(tmp_path, capsys):
    rng = Random(0)
    dial = ProbeDialer(waits=False)
    dial.fail(lambda one: one.address.startswith("10.4") and rng.random() < 0.5)
    async with two_clusters(tmp_path) as agents:
        export_pay(agents)
        probe(agents)
        await asyncio.sleep(15)
        agents["fjord-a"].failover.prober._dial = dial
        await asyncio.sleep(25)
        assert PAY["mesa"] not in ready(agents)
        assert b'probe_loss_ratio{cluster="mesa"} 0.0' not in agents["fjord-a"].views.metrics()
        doctor = await run_cli(agents, capsys, "doctor")
        assert doctor.out.startswith("path from fjord to mesa: packet loss since ")
        explain = await run_cli(agents, capsys, "explain", "shop/pay")
        assert "cluster mesa: packet loss" in explain.out
        probe(agents)
        await asyncio.sleep(20)
        assert PAY["mesa"] in ready(agents)
        assert b'probe_loss_ratio{cluster="mesa"} 0.0' in agents["fjord-a"].views.metrics()
