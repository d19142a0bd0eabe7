"""Whole agents before and after their certificates expire."""

import shutil
from datetime import timedelta

import pytest
from structlog.testing import capture_logs

from clusters.model import ServiceKey
from clusters.names import derived_name
from replicator.gossip.protocol.signatures import CertificateSigner, der
from replicator.gossip.transport.certificate_authority import issue_operator
from testbed.virtual.agent_harness import WITH_STANDBY, AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.advised_clusterset import advice, routes
from tests.integration.clustersets import cart_in_mesa
from tests.support.dated_chain import PARTS, write_chain
from tests.support.slow_cases import slow_after_first

IMPORT = derived_name(ServiceKey("shop", "pay"))


@pytest.fixture
def clusterset(tmp_path_factory, capsys):
    return cart_in_mesa(tmp_path_factory.mktemp("e"), capsys)


def certify(agents, *names, **days):
    for name in names or agents.names:
        write_chain(agents.folder / name, agents.authority, name.partition("-")[0], **days)


def advance(agents, days):
    agents.now += timedelta(days)
    for clock in agents.clocks.values():
        clock.began_ns += int(days * 86400) * 10**9


def deploy_pay(agents, host):
    for number, name in enumerate(agents.names, 1):
        agents.deploy(name, "pay", annotations={}, export=True, addresses=[f"10.{number}.9.{host}"])


def pay_in_fjord(agents):
    return {address for at, name, address in routes(agents) if (at, name) == ("fjord", IMPORT)}


def event_reasons(agents):
    events = agents.apis["fjord"].events
    return [one["reason"] for one in events if one["metadata"]["namespace"] == "replicator-system"]


@pytest.mark.parametrize("part", slow_after_first(list(PARTS)))
@pytest.mark.parametrize("days", slow_after_first([21, 0.01]))
@in_virtual_time
async def test_new_agents_serve_local_pods_after_the_expiry_and_the_rest_after_renewal(
    clusterset, part, days
):
    async with clusterset as agents:
        certify(agents, **{part: (-360, 5)})
        deploy_pay(agents, 1)
        await agents.settle()
        await agents.decide("fjord", "weight", "mesa", 50)
        await agents.stop()
        advance(agents, 5 + days)
        agents.network.cut("fjord", "mesa")  # The network in memory has no TLS.
        for name in agents.names:
            shutil.rmtree(agents.folder / name / "state")
        await agents.settle(12)
        assert pay_in_fjord(agents) == {"10.1.9.1", "10.2.9.1"}
        has_lapsed = part == "root" and days > 1
        assert bool(await advice(agents, "cluster_weighted")) != has_lapsed

        deploy_pay(agents, 2)
        agents.dropped.update({"10.1.9.1", "10.2.9.1"})
        await agents.until(lambda: pay_in_fjord(agents) == {"10.1.9.2"}, 15)
        doctor = await agents.command("doctor")
        assert (doctor.status, "expired" in doctor.out) == (1, True)
        assert ("--cluster fjord" in doctor.out) == (part == "leaf")
        assert ("CA CN=" in doctor.out) == (part != "leaf")
        assert "CertificateExpired" in event_reasons(agents)

        certify(agents, leaf=(-1, 400))
        agents.network.heal("fjord", "mesa")
        await agents.until(lambda: pay_in_fjord(agents) == {"10.1.9.2", "10.2.9.2"})


@in_virtual_time
async def test_the_notice_reaches_doctor_log_events_and_metrics_but_no_exit_status(clusterset):
    async with clusterset as agents:
        await agents.settle()
        assert event_reasons(agents) == []
        with capture_logs() as logs:
            advance(agents, 336)
            await agents.clock.sleep(12)
        assert [one["event"] for one in logs].count("certificate_renewal_due") == len(agents.names)
        assert event_reasons(agents) == ["CertificateExpiring"]
        doctor = await agents.command("doctor")
        assert (doctor.status, (await agents.command("status")).status) == (0, 0)
        for name in agents.names:
            assert f"--cluster {name} --host 127.0.0.1`" in doctor.out
        metrics = agents["fjord"].views.metrics().decode()
        assert "replicator_cert_renewal_due 1.0" in metrics
        assert "replicator_cert_ends_soon 0.0" in metrics


@in_virtual_time
async def test_a_drain_that_ends_with_its_certificate_gets_an_event(clusterset):
    async with clusterset as agents:
        operator = issue_operator(agents.authority, "kim", agents.now, 20)
        agents.operator = CertificateSigner(operator.key, [der(operator.certificate)])
        await agents.settle(2)
        await agents.decide("fjord", "drain", "mesa", "drained")
        await agents.until(lambda: event_reasons(agents) == ["DecisionsExpiring"], 6)


@pytest.mark.parametrize("days", [(-365, -1), (400, 500)])
@in_virtual_time
async def test_a_standby_with_bad_dates_is_unready_only_while_its_leader_is_valid(
    tmp_path_factory, days
):
    async def reasons():
        await agents.clock.sleep(3)
        return (await agents.query("fjord-b", "status"))["agent"]["reasons"]

    async with AgentHarness(tmp_path_factory.mktemp("e"), WITH_STANDBY) as agents:
        await agents.start_all("fjord-a", "mesa-a")
        certify(agents, "fjord-b", leaf=days)
        await agents.start("fjord-b")
        assert await reasons() == ["certificate_out_of_date"]
        advance(agents, 366)
        assert await reasons() == []
        await agents.stop("fjord-a", "mesa-a")
        await agents.until(lambda: agents.is_synced("fjord-b"))


@pytest.mark.parametrize("expired", ["fjord-b", "fjord-c"])
@in_virtual_time
async def test_the_standby_with_a_valid_certificate_succeeds_a_stopped_leader(
    tmp_path_factory, expired
):
    [valid] = {"fjord-b", "fjord-c"} - {expired}
    async with AgentHarness(tmp_path_factory.mktemp("e"), (*WITH_STANDBY, "fjord-c")) as agents:
        await agents.start_all("fjord-a", "mesa-a")
        certify(agents, expired, leaf=(-365, -1))
        for name in ("fjord-b", "fjord-c"):
            await agents.start(name)
            await agents.clock.sleep(2.7)
        await agents.stop("fjord-a")
        await agents.until(lambda: agents.is_synced(valid), 15)
        await agents.clock.sleep(5)
        status = await agents.query(expired, "status")
        assert status["agent"]["reasons"] == ["certificate_out_of_date"]
