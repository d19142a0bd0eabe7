"""Promises of the security model and of "Failure behaviour", judged by the written slices."""

import asyncio
import shutil
from datetime import timedelta

import pytest

from replicator.gossip.protocol.revocation import fingerprint
from replicator.gossip.protocol.signatures import CertificateSigner, der
from replicator.gossip.transport.certificate_authority import issue, issue_operator
from replicator.gossip.transport.pem import load_certificates
from testbed.virtual.agent_harness import AgentHarness, manifest
from testbed.virtual.virtual_loop import in_virtual_time

REAL, FORGED = "10.1.0.1", "10.66.6.6"


def ready(agents, cluster="mesa"):
    return set(agents.ready_addresses(cluster))


async def replace_pod(agents, name):
    await agents.kill(name)
    shutil.rmtree(agents.folder / name / "state")
    await agents.start(name)
    await asyncio.sleep(35)


@pytest.mark.covers("PM2")
async def test_special_addresses_and_system_namespaces_reach_no_other_cluster(agents):
    source = agents.folder / "fjord/source"
    for number, address in enumerate(("127.0.0.1", "169.254.1.1", "0.0.0.0", "224.0.0.1")):
        (source / f"{number}.yaml").write_text(manifest(address, name=f"cart-{number}"))
    (source / "system.yaml").write_text(manifest(FORGED).replace("shop", "kube-system"))
    agents.export("fjord", REAL)
    await agents.start_all()
    await asyncio.sleep(40)
    assert ready(agents) == {REAL}


@pytest.mark.covers("PM4")
async def test_a_namespace_that_asks_for_the_whole_quota_leaves_room_for_a_later_one(agents):
    agents.settings = {"limits": {"quota": {"objects": 100}}}
    crowd = (manifest(f"10.9.0.{n}", name=f"toy{n}-a", service=f"toy{n}") for n in range(1, 61))
    source = agents.folder / "fjord/source"
    (source / "crowd.yaml").write_text("---\n".join(crowd).replace("shop", "sandbox"))
    await agents.start_all("fjord", "mesa")
    await agents.until(lambda: agents.contents("mesa"))
    agents.export("fjord", REAL)
    await asyncio.sleep(10)
    written = ready(agents)
    assert REAL in written
    assert 0 < len(written - {REAL}) < 60


@pytest.mark.covers("PM6")
@pytest.mark.parametrize(
    ("holder", "seen"), [("fjord", FORGED), ("tundra", REAL), ("operator", REAL)]
)
async def test_a_change_is_written_only_if_a_key_of_its_own_cluster_signed_it(agents, holder, seen):
    """The key is the newest one, and the change arrives on fjord's own link."""
    agents.export("fjord", REAL)
    await agents.start_all("fjord", "mesa")
    await agents.wait_written("mesa", "fjord", REAL)
    later = agents.now + timedelta(minutes=1)
    if holder == "operator":
        pair = issue_operator(agents.authority, "fjord", later)
    else:
        pair = issue(agents.authority, holder, ["127.0.0.1"], later)
    agents["fjord"].agent.replica.own.signer = CertificateSigner(pair.key, [der(pair.certificate)])
    agents.export("fjord", FORGED)
    await asyncio.sleep(20)
    assert ready(agents) == {seen}


@pytest.mark.covers("PM9")
@pytest.mark.parametrize(("hours_expired", "seen"), [(-1, FORGED), (25, REAL)])
async def test_a_key_that_expired_over_a_day_ago_publishes_nothing_on_a_link_that_stays_open(
    agents, hours_expired, seen
):
    agents.renew("fjord", days=1)
    agents.export("fjord", REAL)
    await agents.start_all("fjord", "mesa")
    await agents.wait_written("mesa", "fjord", REAL)
    agents.clocks["mesa"].began_ns += (24 + hours_expired) * 3600 * 10**9
    agents.export("fjord", FORGED)
    await asyncio.sleep(20)
    assert ready(agents) == {seen}


@pytest.mark.covers("PM8")
@pytest.mark.slow
@pytest.mark.parametrize(
    ("knows_new_key", "revoked", "seen"),
    [(True, False, REAL), (False, True, REAL), (False, False, FORGED)],
)
async def test_an_old_key_publishes_nothing_to_a_new_pod_that_knows_of_its_end(
    agents, knows_new_key, revoked, seen
):
    """The pod can learn of the new key only from tundra, because its owner is down."""
    stolen = {path: path.read_bytes() for path in (agents.folder / "fjord").glob("tls.*")}
    if revoked:
        [certificate, *_] = load_certificates(agents.folder / "fjord/tls.crt")
        agents.settings = {"tls": {"refused": [fingerprint(certificate)]}}
    agents.renew("fjord")
    agents.export("fjord", REAL)
    await agents.start_all("fjord", "mesa", *["tundra"] * knows_new_key)
    await agents.wait_written("mesa", "fjord", REAL)
    await agents.kill("fjord")
    await replace_pod(agents, "mesa")

    for path, content in stolen.items():
        path.write_bytes(content)
    agents.settings = {}
    agents.tls.pop("fjord")
    agents.export("fjord", FORGED)
    await agents.start("fjord")
    await asyncio.sleep(90)
    assert ready(agents) == {seen}


@pytest.mark.covers("PM26")
@pytest.mark.parametrize("hours", [-3, 3])
async def test_changes_arrive_despite_a_lost_link_and_a_wrong_clock(agents, hours):
    agents.export("fjord", REAL)
    await agents.start_all()
    await agents.wait_written("mesa", "fjord", REAL)
    agents.network.cut("fjord", "mesa")
    agents.clocks["fjord"].began_ns += hours * 3600 * 10**9
    for number in range(2, 6):
        agents.export("fjord", address := f"10.1.0.{number}")
        await asyncio.sleep(20)
        assert ready(agents) == {address}


@pytest.mark.covers("PM15")
@in_virtual_time
async def test_an_unverified_region_that_goes_down_keeps_its_share_until_it_is_stale(
    tmp_path, capsys
):
    async with AgentHarness(tmp_path, ("fjord", "mesa"), capsys, probes=True) as agents:
        agents.deploy_everywhere("cart")
        agents.faults.drop(lambda *_: True)
        await agents.settle()
        await agents.kill("fjord")
        await asyncio.sleep(50)
        assert len(ready(agents)) == 4
        await asyncio.sleep(20)
        assert ready(agents) == set()


@pytest.mark.covers("PM15")
@in_virtual_time
async def test_an_unverified_region_keeps_its_share_unless_the_service_answers_elsewhere(
    tmp_path, capsys
):
    async with AgentHarness(tmp_path, ("fjord", "mesa"), capsys, probes=True) as agents:
        agents.deploy("fjord")
        agents.faults.drop_uplink("fjord")
        await agents.settle()
        await agents.kill("fjord")
        await asyncio.sleep(50)
        assert len(ready(agents)) == 4
        agents.deploy("mesa")
        await asyncio.sleep(15)
        assert ready(agents) == set()


@pytest.mark.covers("PM30")
async def test_a_drain_outlives_forget_and_the_cluster_that_received_it(agents):
    agents.export("fjord", REAL)
    await agents.start_all()
    await agents.wait_replicated("fjord", REAL)
    await agents.decide("tundra", "drain", "fjord", "drained-last")
    await agents.kill("tundra")
    await agents.decide("mesa", "member", "tundra", "forgotten")
    for setting in ("forgotten", "admitted"):
        await agents.decide("mesa", "member", "fjord", setting)
    await asyncio.sleep(70)
    await replace_pod(agents, "mesa")
    assert ready(agents) == set()
    await agents.decide("mesa", "drain", "fjord", "undrained")
    await agents.until(lambda: ready(agents) == {REAL})
