"""Probes and the checkpoint in whole agents, with an injected dialer and ConfigMap."""

import asyncio
import shutil
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import yaml

from clusters.errors import ClusterError
from replicator.daemon.surroundings import Surroundings
from replicator.failover.checkpoint.document import KEY, Checkpoint, decode, encode
from replicator.gossip.origins.decisions import Decision, Subject
from replicator.gossip.protocol.signatures import CertificateSigner, der
from replicator.gossip.transport.certificate_authority import issue_operator
from testbed.virtual.agent_harness import WITH_STANDBY, AgentHarness
from testbed.virtual.probe_dialer import ProbeDialer
from testbed.virtual.virtual_loop import in_virtual_time
from tests.support.memory_config_map import MemoryConfigMap
from tests.support.slow_cases import slow_after_first

MESA, OWNER = "mesa-a", "prod/mesa"
OUTAGE = ClusterError("etcd timed out")
FORBIDDEN = ClusterError("forbidden", code="api_forbidden")


class FailoverHarness:
    """A fake checkpoint ConfigMap for mesa, and a fake network path to fjord."""

    def __init__(self):
        self.checkpoint, self.agents = MemoryConfigMap("state"), None
        self.dark = False
        self.dead = set()

    def open_checkpoint(self, config, _):
        return self.checkpoint.client() if config.cluster == "mesa" else None

    @asynccontextmanager
    async def running(self, folder, **settings):
        async with AgentHarness(folder, WITH_STANDBY) as self.agents:
            self.agents.surroundings = Surroundings(
                dial=ProbeDialer(0.02).fail(lambda one: self.dark or one.address in self.dead),
                open_checkpoint=self.open_checkpoint,
            )
            self.agents.settings = {"probes": {"enabled": True}, **settings}
            self.agents.export("fjord", "10.20.1.4", "10.20.1.5")
            self.agents.export("mesa", "10.40.1.4")
            await self.agents.start_all("fjord-a", MESA)
            await asyncio.sleep(5)
            assert self.ready() == 2
            yield self.agents

    def signed(self, kind, setting, order=1):
        pair = issue_operator(self.agents.authority, "kim", self.agents.now)
        decision = Decision(kind, Subject("fjord"), setting, order, "kim", order)
        return decision.signed(CertificateSigner(pair.key, [der(pair.certificate)]))

    async def decide(self, *what):
        return await self.agents[MESA].views.operations.decide(self.signed(*what))

    async def replace_agents(self):
        """Only mesa comes back, with an empty journal, so that no peer can supply anything."""
        for name in list(self.agents.running):
            await self.agents.kill(name)
        shutil.rmtree(self.agents.folder / MESA / "state")
        await self.agents.start(MESA)
        await asyncio.sleep(35)

    def ready(self):
        return len(self.agents.ready_addresses("mesa"))

    def problems(self):
        return [one["code"] for one in self.agents[MESA].views.status()["problems"]]


@pytest.fixture
def harness():
    return FailoverHarness()


@pytest.mark.covers("PM29")
@pytest.mark.parametrize(
    ("kind", "undone", "setting", "ready"),
    [
        ("drain", "undrained", "drained", 0),
        ("weight", 100, 50, 1),
        ("member", "admitted", "forgotten", 0),
    ],
)
@in_virtual_time
async def test_decisions_survive_the_loss_of_all_agents(
    harness, tmp_path, kind, undone, setting, ready
):
    async with harness.running(tmp_path) as agents:
        await harness.decide(kind, undone)
        assert (await harness.decide(kind, setting, 2))["durable"]
        await asyncio.sleep(3)
        assert harness.ready() == ready
        before = (
            agents.file_versions("mesa"),
            harness.checkpoint.writes,
            agents[MESA].views.operations.history(),
        )
        await harness.replace_agents()
        assert (
            agents.file_versions("mesa"),
            harness.checkpoint.writes,
            agents[MESA].views.operations.history(),
        ) == before


@pytest.mark.parametrize("write_error", slow_after_first([None, OUTAGE]))
@in_virtual_time
async def test_failover_survives_the_loss_of_all_agents_and_then_recovers(
    harness, tmp_path, write_error
):
    async with harness.running(tmp_path) as agents:
        harness.dark, harness.checkpoint.write_error = True, write_error
        await asyncio.sleep(3)
        assert harness.ready() == 0
        metrics = agents[MESA].views.metrics()
        assert b'data_path_state{cluster="fjord",state="unreachable"} 1' in metrics
        harness.checkpoint.write_error = None
        await asyncio.sleep(3)
        files, writes = agents.file_versions("mesa"), harness.checkpoint.writes
        await harness.replace_agents()
        assert agents.file_versions("mesa") == files
        # The one write records that fjord, now dark without its agent, has an outdated list.
        assert harness.checkpoint.writes == writes + 1
        harness.dark = False
        await asyncio.sleep(12)
        assert harness.ready() == 2


@pytest.mark.covers("PM21")
@in_virtual_time
async def test_an_outdated_checkpoint_does_not_undo_a_failover(harness, tmp_path):
    async with harness.running(tmp_path) as agents:
        harness.dark, harness.checkpoint.write_error = True, OUTAGE
        await asyncio.sleep(3)
        assert harness.ready() == 0
        await agents.kill(MESA)
        harness.checkpoint.write_error = None
        await agents.start(MESA)
        for _ in range(400):
            await asyncio.sleep(0.1)
            assert harness.ready() == 0
        assert (
            decode(harness.checkpoint.entries, OWNER).paths["fjord"].path.state.value
            == "unreachable"
        )


@pytest.mark.parametrize("change", [{"enabled": False}, {"exclude": ("fjord", "fjrod")}])
@in_virtual_time
async def test_turning_probes_off_discards_the_unreachable_verdict_and_restores_endpoints(
    harness, tmp_path, change
):
    async with harness.running(tmp_path) as agents:
        harness.dark = True
        await asyncio.sleep(3)
        settings = agents[MESA].failover.settings
        settings.current = settings.current.model_copy(update=change)
        await asyncio.sleep(2)
        probed = decode(harness.checkpoint.entries, OWNER).paths.keys()
        assert (harness.ready(), probed) == (2, {"mesa"} if "exclude" in change else set())
        warnings = {row["code"] for row in harness.agents[MESA].views.status()["warnings"]}
        assert ("unmatched_setting" in warnings) == ("exclude" in change)


@pytest.mark.covers("PM32")
@in_virtual_time
async def test_a_stale_cluster_stays_not_ready_after_the_loss_of_all_agents(harness, tmp_path):
    async with harness.running(tmp_path, stale={"policy": "not-ready", "after": "10s"}) as agents:
        await agents.kill("fjord-a")
        await asyncio.sleep(15)
        assert (harness.ready(), list(decode(harness.checkpoint.entries, OWNER).stale_since)) == (
            0,
            ["fjord"],
        )
        before = agents.file_versions("mesa"), harness.checkpoint.writes
        await harness.replace_agents()
        assert (agents.file_versions("mesa"), harness.checkpoint.writes) == before


@in_virtual_time
async def test_link_latency_bands_survive_the_loss_of_all_agents(harness, tmp_path, monkeypatch):
    monkeypatch.setattr("replicator.gossip.replication.session.Session.rtt_ns", 60_000_000)
    async with harness.running(tmp_path, probes={"enabled": False}) as agents:
        await asyncio.sleep(5)
        await harness.replace_agents()
        assert agents[MESA].local.imports.router.inputs.link_bands == {"fjord": 2}


@in_virtual_time
async def test_a_checkpoint_read_failure_does_not_undo_a_drain(harness, tmp_path):
    async with harness.running(tmp_path) as agents:
        await harness.decide("drain", "drained")
        await asyncio.sleep(1)
        before = agents.file_versions("mesa"), harness.checkpoint.writes
        harness.checkpoint.read_error = OUTAGE
        await harness.replace_agents()
        assert "checkpoint_failing" in harness.problems()
        assert not agents[MESA].local.imports.router.current
        harness.checkpoint.read_error = None
        await asyncio.sleep(3)
        assert "checkpoint_failing" not in harness.problems()
        assert (agents.file_versions("mesa"), harness.checkpoint.writes) == before


@pytest.mark.parametrize(
    ("fault", "code"),
    [
        ({"read_error": FORBIDDEN}, "checkpoint_failing"),
        ({"write_error": OUTAGE}, "checkpoint_failing"),
        ({"entries": {KEY: b"junk"}}, "checkpoint_corrupt"),
    ],
)
@in_virtual_time
async def test_a_drain_applies_while_the_checkpoint_is_unusable_and_is_stored_later(
    harness, tmp_path, fault, code
):
    for name, value in fault.items():
        setattr(harness.checkpoint, name, value)
    async with harness.running(tmp_path):
        assert not (await harness.decide("drain", "drained"))["durable"]
        await asyncio.sleep(1)
        assert (harness.ready(), harness.checkpoint.writes) == (0, 0)
        assert code in harness.problems()
        harness.checkpoint.read_error = harness.checkpoint.write_error = None
        harness.checkpoint.entries = {}
        await asyncio.sleep(16)
        assert len(decode(harness.checkpoint.entries, OWNER).decisions) == 1
        assert code not in harness.problems()


@in_virtual_time
async def test_edited_decision_is_reported_and_kept_but_not_applied(harness, tmp_path):
    async with harness.running(tmp_path) as agents:
        edited = replace(harness.signed("drain", "undrained"), setting="drained")
        harness.checkpoint.entries = encode(Checkpoint((edited,), (edited,)), OWNER)
        await harness.replace_agents()
        assert (harness.ready(), agents[MESA].views.operations.history()) == (2, [])
        assert "checkpoint_unverified" in harness.problems()
        assert decode(harness.checkpoint.entries, OWNER).decisions == (edited,)
        await harness.decide("drain", "undrained")
        assert "checkpoint_unverified" not in harness.problems()


@pytest.mark.parametrize(
    ("settings", "until", "reported"),
    slow_after_first(
        [
            ({"drain": "undrained", "evacuate": "evacuated", "weight": 100}, 0, False),
            ({"drain": "drained"}, 1, False),
            ({"drain": "undrained", "weight": 25}, 0, True),
        ]
    ),
)
@in_virtual_time
async def test_unverified_decision_is_a_fault_only_if_it_would_have_an_effect(
    harness, tmp_path, settings, until, reported
):
    async with harness.running(tmp_path):
        signed = (harness.signed(*setting) for setting in settings.items())
        stored = tuple(replace(one, until=until, reason="edited") for one in signed)
        harness.checkpoint.entries = encode(Checkpoint(stored), OWNER)
        await harness.replace_agents()
        assert ("checkpoint_unverified" in harness.problems()) is reported
        assert decode(harness.checkpoint.entries, OWNER).decisions == stored


@pytest.mark.slow
@pytest.mark.parametrize("seconds_dead", [0, 6])
@in_virtual_time
async def test_new_leader_keeps_traffic_off_a_dead_zone_of_a_silent_cluster(
    harness, tmp_path, seconds_dead
):
    async with harness.running(tmp_path) as agents:
        file = agents.folder / "fjord" / "source" / "cart-aa1.yaml"
        document = yaml.safe_load(file.read_text())
        document["endpoints"] = [{"addresses": [f"10.20.{n}.1"], "zone": f"z{n}"} for n in (2, 3)]
        file.write_text(yaml.safe_dump(document))
        await asyncio.sleep(10)
        harness.dead = {"10.20.2.1"}
        await asyncio.sleep(seconds_dead)
        assert harness.ready() == (1 if seconds_dead else 2)
        await harness.replace_agents()
        assert harness.ready() == 1
        harness.dead = set()
        await asyncio.sleep(24)
        assert harness.ready() == 2


@pytest.mark.covers("PM22")
@in_virtual_time
async def test_a_leader_without_its_checkpoint_freezes_routes_for_a_minute(harness, tmp_path):
    async with harness.running(tmp_path) as agents:
        await harness.decide("weight", 50)
        await asyncio.sleep(1)
        await agents.kill(MESA)
        shutil.rmtree(agents.folder / MESA / "state")
        harness.checkpoint.read_error = OUTAGE
        agents.export("fjord", *(f"10.20.2.{number}" for number in range(1, 7)))
        await agents.start(MESA)
        await agents.until(lambda: agents.running[MESA].agent)
        await asyncio.sleep(57)
        assert harness.ready() == 1
        await asyncio.sleep(5)
        assert harness.ready() == 3, "the weight comes from a peer"
