"""The findings that ``doctor`` reports for faults injected into complete agents."""

from pathlib import Path

import pytest

from replicator.reports.diagnosis.findings import assess
from testbed.virtual.agent_harness import WITH_STANDBY, AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration import faults
from tests.integration.faults import Fault
from tests.support.slow_cases import slow_except_every

NAMES = ("fjord-a", "mesa-a")
EXPECTED_FINDINGS: dict[Fault, str] = {
    faults.peer_killed: "peer mesa: not reachable for",
    faults.peer_frozen: "check the network to it, and that its agent is running",
    faults.full_disk: "no room",
    faults.unwritable_target: "target",
    faults.failing_watch: "view of this cluster may be outdated by",
    faults.expiring_certificate: "certificate expires at",
    faults.untrusted_certificate: "TLS reload failed; still using the previous certificate",
    faults.clock_skew: "the clock of mesa differs from the local clock by +60",
    faults.peer_returns_empty: "mesa was stale and then removed 1 of 1 of shop/cart",
    faults.invalid_manifest: "broken.yaml:2: invalid YAML",
    faults.missing_source: "source does not exist; restore it",
}


def findings(agents: AgentHarness) -> str:
    """Return the findings of fjord's agent as text."""
    return "\n".join(map(str, assess(agents["fjord-a"].views.status())))


@pytest.mark.extended
@pytest.mark.parametrize("fault", slow_except_every(3, EXPECTED_FINDINGS))
@in_virtual_time
async def test_doctor_reports_the_expected_finding_for_each_injected_fault(
    tmp_path: Path, fault: Fault
) -> None:
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        for cluster, net in (("fjord", 20), ("mesa", 40)):
            agents.export(cluster, f"10.{net}.1.1")
        await agents.start_all(*NAMES)
        await agents.clock.sleep(3)
        assert findings(agents) == ""
        await fault(agents)
        reported = ""
        for number in range(12):
            reported += findings(agents)
            if (agents.folder / "fjord" / "source").exists():
                agents.export("fjord", f"10.20.1.{number}")
            await agents.clock.sleep(1.5)
        assert EXPECTED_FINDINGS[fault] in reported


@pytest.mark.extended
@in_virtual_time
async def test_a_link_closed_for_certificate_renewal_yields_no_finding(tmp_path: Path) -> None:
    """With short-lived certificates, this happens every hour."""
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        await agents.start_all(*NAMES)
        await agents.clock.sleep(60)
        agent = agents["fjord-a"].agent
        (number,) = agent.replica.sessions
        agent.perform(agent.replica.end(number, "certificate_expired", agents.clock.monotonic()))
        assert findings(agents) == ""
