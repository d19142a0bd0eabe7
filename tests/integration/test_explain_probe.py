"""``explain --probe`` against whole agents. The dialer opens no connection."""

from contextlib import nullcontext
from dataclasses import replace
from unittest.mock import AsyncMock

import aiohttp
import pytest

from clusters.model import ServiceKey
from replicator.cli.console.output import Format
from replicator.cli.explain_probe import check_probes, show_probes
from replicator.daemon.surroundings import Surroundings
from replicator.errors import CheckFailedError
from replicator.failover.probing.prober import Scope
from testbed.virtual.probe_dialer import ProbeDialer
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.agent_pair import run_cli, two_clusters
from tests.support.fake_packets import FakePackets, RateLimitedPackets

PROBE = "explain", "shop/cart", "--probe"


@pytest.fixture
def dialed():
    """The addresses that the dialer of ``surroundings`` was given."""
    return []


@pytest.fixture
def surroundings(dialed, monkeypatch):
    """Only 10.40.1.1 accepts a connection."""

    def is_lost(probe):
        dialed.append(probe.address)
        return probe.address != "10.40.1.1"

    # Virtual time stands still while the CLI runs in its thread.
    monkeypatch.setattr("replicator.reports.api.server.PROBE_PAUSE_SECONDS", 0.0)
    return Surroundings(dial=ProbeDialer(0.012, waits=False).fail(is_lost))


def allow_probes(agents):
    agents["fjord-a"].failover.settings.scope = Scope


@pytest.mark.parametrize("full", [False, True])
@in_virtual_time
async def test_explain_probe_follows_the_handshake_setting(tmp_path, capsys, monkeypatch, full):
    connect = AsyncMock(side_effect=TimeoutError)
    monkeypatch.setattr("replicator.failover.probing.dialer.connect", connect)
    async with two_clusters(tmp_path) as agents:
        agents["fjord-a"].failover.settings.scope = lambda: Scope(full_handshake=full)
        await run_cli(agents, capsys, *PROBE)
    assert connect.call_args.kwargs["full_handshake"] is full


@in_virtual_time
async def test_explain_probe_prints_each_result_and_exits_1_if_a_connection_fails(
    tmp_path, capsys, surroundings, dialed
):
    async with two_clusters(tmp_path, surroundings) as agents:
        allow_probes(agents)
        assert ((await run_cli(agents, capsys, *PROBE[:2])).status, dialed) == (0, [])
        good = await run_cli(agents, capsys, *PROBE, "--at", "fjord")
        assert (good.status, dialed) == (0, ["10.40.1.1"])
        assert good.out.splitlines()[-1].split() == ["mesa", "-", "1/1", "12", "ms", "-"]
        agents.export("mesa", "10.40.1.1", "10.40.1.2")
        await agents.wait_written("fjord", "mesa", "10.40.1.1", "10.40.1.2")
        bad = await run_cli(agents, capsys, *PROBE)
        assert "Failed in mesa: 10.40.1.2:8080: timed out." in bad.out
        assert (bad.status, bad.error[:34]) == (1, "1 of 2 connections failed, in mesa")
        done = await run_cli(agents, capsys, *PROBE, "-o", "json")
        results = [one["result"] for one in done.document["probe"]["results"]]
        assert (done.status, results) == (1, ["accepted", "timeout"])


@in_virtual_time
async def test_explain_probe_fails_with_the_reason_when_nothing_can_be_probed(
    tmp_path, capsys, surroundings, dialed
):
    networks = {"*": ["10.20.0.0/16", "10.40.0.0/16"]}
    async with two_clusters(tmp_path, surroundings, networks=networks) as agents:
        off = await run_cli(agents, capsys, *PROBE)
        assert (off.status, off.error[:18]) == (1, "nothing was probed")
        assert "Skipped in mesa: all endpoints: probes.enabled is auto" in off.out
        allow_probes(agents)
        remote = await run_cli(agents, capsys, *PROBE, "--at", "mesa")
        assert (remote.status, "--context" in remote.error) == (2, True)
        typo = await run_cli(agents, capsys, "explain", "shop/crat", "--probe")
        assert (typo.status, "did you mean shop/cart" in typo.error) == (1, True)
        agents.export("mesa", "10.50.1.1")
        await agents.wait_written("fjord", "mesa")
        hidden = await run_cli(agents, capsys, *PROBE)
        assert (hidden.status, "`networks`" in hidden.out, dialed) == (1, True, [])


@in_virtual_time
async def test_browsers_peers_and_invalid_bodies_trigger_no_probe(tmp_path, surroundings, dialed):
    body = {"namespace": "shop", "service": "cart", "address": None}
    async with two_clusters(tmp_path, surroundings) as agents:
        allow_probes(agents)
        connector = aiohttp.UnixConnector(f"{tmp_path / 'fjord-a'}.sock")
        async with aiohttp.ClientSession("http://localhost", connector=connector) as session:
            for method, options, status in (
                ("GET", {"params": {"namespace": "shop", "service": "cart"}}, 405),
                ("POST", {"json": body, "headers": {"Origin": "http://other.example"}}, 403),
                ("POST", {"data": "{}"}, 415),
                ("POST", {"json": body | {"service": None}}, 400),
                ("POST", {"json": body | {"service": 5}}, 400),
                ("POST", {"json": body | {"address": "host.example"}}, 400),
                ("POST", {"json": body | {"port": "22"}}, 400),
            ):
                async with session.request(method, "/v1/probe", **options) as answer:
                    assert answer.status == status
            async with session.get("/openapi.json") as answer:
                assert list((await answer.json())["paths"]["/v1/probe"]) == ["post"]
        status, _ = await agents["mesa-a"].views.connections.ask("fjord", "probe?namespace=shop")
        assert (status, dialed) == (403, [])


@pytest.mark.parametrize(
    ("path", "status", "text"),
    [
        ({}, 0, "full-size packets (1500 bytes) pass in both directions"),
        ({"limits": {"10.40.1.1": 1400}}, 1, "black hole at 10.40.1.1: packets of 1500 bytes"),
        ({"ping_limit": 1052}, 0, "full-size packets (1500 bytes) arrive; cannot tell whether"),
        ({"loss": 1.0}, 0, "cannot tell whether full-size packets pass: pings get no answer"),
    ],
)
@in_virtual_time
async def test_explain_probe_shows_the_mtu_test_and_fails_only_for_a_black_hole(
    tmp_path, capsys, surroundings, path, status, text
):
    packets = FakePackets()
    vars(packets).update(path)
    async with two_clusters(tmp_path, replace(surroundings, packets=packets)) as agents:
        allow_probes(agents)
        report = await agents["fjord-a"].views.explanations.probe(ServiceKey("shop", "cart"), None)
    show_probes(report, Format.TABLE)
    assert f"MTU to mesa: {text}" in capsys.readouterr().out
    assert report["ok"] is not bool(status)
    with pytest.raises(CheckFailedError, match="MTU") if status else nullcontext():
        check_probes(report, "shop/cart")


@pytest.mark.parametrize("busy_for", [0, 1, 2])
@in_virtual_time
async def test_explain_probe_finds_a_black_hole_after_another_test_used_up_the_icmp_limit(
    tmp_path, surroundings, busy_for
):
    packets = RateLimitedPackets()
    packets.limits = {"10.40.1.1": 1400}
    async with two_clusters(tmp_path, replace(surroundings, packets=packets)) as agents:
        allow_probes(agents)
        packets.use_up(after=busy_for)
        report = await agents["fjord-a"].views.explanations.probe(ServiceKey("shop", "cart"), None)
    assert [(one["result"], one["passes"]) for one in report["mtu"]] == [("black_hole", 1400)]


@in_virtual_time
async def test_explain_probe_awaits_no_icmp_limit_in_a_cluster_that_blocks_icmp(
    tmp_path, monkeypatch
):
    packets = FakePackets()
    packets.loss = 1.0
    surroundings = Surroundings(packets=packets, dial=ProbeDialer(0.012))
    monkeypatch.setattr("replicator.agent.failover.ProbeSettings.scope", lambda _: Scope())
    async with two_clusters(tmp_path, surroundings) as agents:
        explanations = agents["fjord-a"].views.explanations
        await agents.until(explanations.parts.mtu.rows, 60)
        began = agents.clock.monotonic()
        report = await explanations.probe(ServiceKey("shop", "cart"), None)
        assert agents.clock.monotonic() - began < 3
    assert [one["result"] for one in report["mtu"]] == ["unknown"]
