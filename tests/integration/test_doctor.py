"""The findings that ``doctor`` reports for faults injected into complete agents."""

from __future__ import annotations

from pathlib import Path

import pytest

from replicator.api.findings import assess
from tests.integration import faults
from tests.integration.faults import Fault
from tests.integration.takeover_bed import Bed, bed_of
from tests.support.virtual_loop import in_virtual_time

NAMES = ("fjord-a", "mesa-a")
EXPECTED_FINDINGS: dict[Fault, str] = {
    faults.lost: "peer mesa: not reachable for",
    faults.frozen: "check the network to it, and that its agent is running",
    faults.full_disk: "no room",
    faults.unwritable: "target",
    faults.failing_watch: "view of this cluster may be outdated by",
    faults.old_certificate: "certificate expires at",
    faults.strange_certificate: "TLS reload failed; still using the previous certificate",
    faults.wrong_clock: "the clock of mesa differs from the local clock by +60",
    faults.back_and_empty: "mesa was stale and then removed 1 of 1 of shop/cart",
    faults.broken_source: "broken.yaml:2: invalid YAML",
    faults.lost_source: "source does not exist; restore it",
}


def findings(bed: Bed) -> str:
    """Return the findings of fjord's agent as text."""
    return "\n".join(map(str, assess(bed.agent("fjord-a").views.status())))


@pytest.mark.parametrize("fault", EXPECTED_FINDINGS)
@in_virtual_time
async def test_each_injected_fault_yields_its_finding(tmp_path: Path, fault: Fault) -> None:
    async with bed_of(tmp_path) as bed:
        for cluster, net in (("fjord", 20), ("mesa", 40)):
            bed.write(cluster, f"10.{net}.1.1")
        await bed.start_all(*NAMES)
        await bed.clock.sleep(3)
        assert findings(bed) == ""
        await fault(bed)
        reported = ""
        for number in range(12):
            reported += findings(bed)
            if (bed.folder / "fjord" / "source").exists():
                bed.write("fjord", f"10.20.1.{number}")
            await bed.clock.sleep(1.5)
        assert EXPECTED_FINDINGS[fault] in reported


@in_virtual_time
async def test_a_link_closed_for_certificate_renewal_yields_no_finding(tmp_path: Path) -> None:
    """With short-lived certificates, this happens every hour."""
    async with bed_of(tmp_path) as bed:
        await bed.start_all(*NAMES)
        await bed.clock.sleep(60)
        agent = bed.agent("fjord-a").agent
        (number,) = agent.replica.sessions
        agent.perform(agent.replica.end(number, "certificate_expired", bed.clock.monotonic()))
        assert findings(bed) == ""
