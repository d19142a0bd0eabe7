"""``doctor`` names each TLS fault from every cluster, and its next step restores the links."""

from contextlib import ExitStack
from datetime import timedelta

import pytest

from replicator.agent.links import Links
from replicator.gossip.transport.certificate_authority import create_ca
from replicator.reports.diagnosis.findings import SILENT_SECONDS
from testbed.virtual.agent_harness import CLUSTERS
from tests.integration.balancers import (
    add_balancer,
    bypass_balancers,
)
from tests.integration.diagnoses import first_entries
from tests.support import certificates
from tests.support.slow_cases import slow_after_first

PAIR = ("fjord", "mesa")


@pytest.mark.parametrize(
    "kind",
    slow_after_first(["other CA", "trusted CA", "agent's certificate", "TLS 1.2", "plain HTTP"]),
)
async def test_balancers_before_all_peers_are_named_with_passthrough(mesh, kind):
    with ExitStack() as stack:
        for name in CLUSTERS:
            add_balancer(stack, mesh, name, kind)
        await mesh.settle()
        for entry in await first_entries(mesh):
            assert "load balancer" in entry["message"]
            assert "TLS passthrough" in entry["cure"]
    await bypass_balancers(mesh)


@pytest.mark.slow
async def test_a_balancer_before_one_peer_is_blamed_on_that_peer(mesh):
    mesh.undialled = {("tundra", name) for name in PAIR}
    with ExitStack() as stack:
        add_balancer(stack, mesh, "tundra")
        await mesh.settle()
        for entry in (await first_entries(mesh))[:2]:
            assert entry["subject"] == "cluster tundra"
            assert "TLS passthrough" in entry["cure"]
    await bypass_balancers(mesh)


@pytest.mark.parametrize("kind", ["other CA", pytest.param("trusted CA", marks=pytest.mark.slow)])
async def test_a_gateway_that_answers_for_a_stopped_agent_is_not_blamed(mesh, kind):
    mesh.undialled = {("tundra", name) for name in PAIR}
    await mesh.start_stopped()

    def tundra_at(name):
        return next(r for r in mesh[name].views.connections.peers() if r["cluster"] == "tundra")

    await mesh.until(lambda: all(tundra_at(n)["last_beat_age_seconds"] for n in PAIR), 30)
    await mesh.until(lambda: all(mesh[name].views.health.ready()[0] for name in PAIR), 30)
    await mesh.stop("tundra")
    with ExitStack() as stack:
        add_balancer(stack, mesh, "tundra", kind, mesh.ports["tundra"])

        def is_reported(name):
            row = tundra_at(name)
            return row["last_error"] and (row["unreachable_seconds"] or 0) > SILENT_SECONDS + 1

        await mesh.until(lambda: all(map(is_reported, PAIR)), 30)
        [entry] = (await mesh.document("doctor", at="fjord"))["causes"]
        assert (entry["subject"], entry["exit_status"]) == ("cluster tundra", 1)
        assert entry["message"] == "its agents are down or disconnected"
        assert "may have no agent of tundra behind it" in entry["details"][0]
    await mesh.start("tundra")
    await mesh.wait_linked()


async def test_a_server_that_is_no_agent_is_redialled_without_backing_off(mesh, monkeypatch):
    delays = []
    monkeypatch.setattr(Links, "_back_off", lambda _, __, seconds: delays.append(seconds))
    with ExitStack() as stack:
        for name in CLUSTERS[1:]:
            add_balancer(stack, mesh, name)
        await mesh.start("fjord")
        await mesh.until(lambda: len(delays) >= 20, 30)
    assert max(delays[:20]) < 5


@pytest.mark.parametrize("without_alerts", [set(), {"fjord"}])
async def test_half_a_rotation_is_blamed_on_the_bundle_that_lacks_the_new_ca(mesh, without_alerts):
    new, mesh.without_alerts = certificates.authority(), without_alerts
    for name in ("mesa", "tundra"):
        mesh.reissue(name, new, mesh.authority)
    await mesh.settle()
    for entry in await first_entries(mesh):
        assert entry["subject"] == "cluster fjord"
        assert entry["cure"].startswith(
            "add the ca.crt of mesa, tundra to the trust bundle of fjord"
        )
    mesh.trust("fjord", mesh.authority, new)
    await mesh.wait_linked()


async def test_a_missing_ca_is_named_when_a_third_cluster_trusts_both(mesh):
    new = certificates.authority()
    mesh.reissue("mesa", new, mesh.authority)
    mesh.trust("tundra", new, mesh.authority)
    await mesh.settle()
    for entry in await first_entries(mesh):
        assert entry["message"] == "the trust bundle of fjord lacks the CA of mesa"
    mesh.trust("fjord", mesh.authority, new)
    await mesh.wait_linked()


async def test_removing_the_old_ca_too_early_names_the_cluster_that_still_uses_it(mesh):
    new = certificates.authority()
    mesh.trust("fjord", mesh.authority, new)
    for name in ("mesa", "tundra"):
        mesh.reissue(name, new)
    await mesh.settle()
    for entry in await first_entries(mesh):
        assert entry["message"] == "the trust bundle of mesa, tundra lacks the CA of fjord"
        assert "issue fjord a new certificate" in entry["cure"]
    mesh.reissue("fjord", new)
    await mesh.wait_linked()


async def test_a_second_init_is_blamed_on_the_cluster_with_the_other_ca(mesh):
    mesh.reissue("mesa", certificates.authority())
    await mesh.settle()
    for entry in await first_entries(mesh):
        assert (entry["subject"], entry["exit_status"]) == ("cluster mesa", 4)
        assert entry["cure"].startswith("issue mesa a certificate from the CA of fjord, tundra")
    mesh.reissue("mesa", mesh.authority)
    await mesh.wait_linked()


@pytest.mark.parametrize("names", [PAIR])
async def test_a_cluster_that_cannot_dial_says_why_it_rejects_its_callers(mesh):
    mesh.undialled = {PAIR}
    mesh.reissue("mesa", certificates.authority())
    await mesh.settle()
    called, caller = await first_entries(mesh)
    assert "from a CA that it does not trust" in called["message"]
    assert "different CAs" in caller["message"]


async def test_a_url_of_another_untrusted_agent_is_not_blamed_on_a_bundle(mesh):
    mesh.reissue("tundra", certificates.authority())
    mesh.ports["mesa"] = mesh.ports["tundra"]
    mesh.undialled = {("mesa", "fjord"), ("tundra", "mesa"), ("fjord", "tundra")}
    await mesh.settle()
    causes = (await mesh.document("doctor", at="fjord"))["causes"]
    assert any(entry["cure"].startswith("correct that URL in fjord") for entry in causes)


async def start_with_wrong_clock(mesh, days):
    """Start the agents, with the clock of fjord ``days`` ahead of the others'."""
    mesh.now -= timedelta(days)
    issuer = create_ca("prod", certificates.now() - timedelta(100))
    for name in mesh.names:
        mesh.reissue(name, issuer, days_from_now=-days)
        await mesh.start(name)
        mesh.set_clock(name, 0 if name == "fjord" else -days)
    await mesh.settle()


@pytest.fixture
def any_dates(monkeypatch):
    """Let agents load certificates that are valid by their clocks, but not by OpenSSL's."""
    monkeypatch.setattr("replicator.gossip.transport.certificate_check.prove", lambda *_: None)


@pytest.mark.usefixtures("any_dates")
@pytest.mark.parametrize("names", [CLUSTERS, PAIR])
@pytest.mark.parametrize(("days", "direction"), [(30, "ahead"), (-2, "behind")])
async def test_a_wrong_clock_is_named_instead_of_the_certificates(mesh, names, days, direction):
    await start_with_wrong_clock(mesh, days)
    blame = "the clock of fjord is" if names == PAIR else "cluster fjord: its clock is"
    for entry in await first_entries(mesh):
        assert f"{blame} {direction}" in f"{entry['subject']}: {entry['message']}"
        assert entry["cure"].startswith("synchronize")
    mesh.set_clock("fjord", -days)
    await mesh.wait_linked()


@pytest.mark.usefixtures("any_dates")
async def test_a_step_of_the_wrong_clock_does_not_move_the_peers_clocks_with_it(mesh):
    await start_with_wrong_clock(mesh, -2)
    mesh.tls["fjord"].now = lambda: certificates.now() + timedelta(30)
    entry = (await mesh.document("doctor", at="fjord"))["causes"][0]
    assert entry["message"].startswith("its clock is ahead")


@pytest.mark.usefixtures("any_dates")
async def test_the_wrong_clock_of_an_agent_that_sends_no_alerts_is_suspected(mesh):
    mesh.without_alerts = {"fjord"}
    await start_with_wrong_clock(mesh, 30)
    for entry in await first_entries(mesh):
        assert entry["cure"].startswith("synchronize the clock of the agent's node in fjord")


@pytest.mark.usefixtures("any_dates")
@pytest.mark.parametrize(
    ("names", "expired"), [(CLUSTERS, ("mesa",)), (PAIR, ("mesa",)), (CLUSTERS, CLUSTERS)]
)
async def test_expired_certificates_are_blamed_on_their_holders_and_not_on_a_clock(mesh, expired):
    issuer = create_ca("prod", certificates.now() - timedelta(100))
    for name in mesh.names:
        days = -30 if name in expired else 0
        mesh.now = certificates.now() + timedelta(days)
        mesh.reissue(name, issuer, days_from_now=days)
        await mesh.start(name)
        mesh.set_clock(name, 0)
    await mesh.settle()
    for entry in await first_entries(mesh):
        assert "expired" in entry["message"]
        assert entry["cure"].startswith(f"issue {', '.join(expired)} a new certificate")
    for name in expired:
        mesh.reissue(name, issuer)
    await mesh.wait_linked()


async def test_differing_bundles_are_a_warning_while_the_links_work(mesh):
    new = certificates.authority()
    for name in ("mesa", "tundra"):
        mesh.trust(name, mesh.authority, new)
    await mesh.start_all()
    await mesh.wait_linked()
    for entry in await first_entries(mesh):
        assert (entry["code"], entry["subject"]) == ("trust_bundles_differ", "fjord")
        assert entry["exit_status"] == 0
    mesh.trust("fjord", new, mesh.authority)
    assert (await mesh.document("doctor", at="mesa"))["causes"] == []
