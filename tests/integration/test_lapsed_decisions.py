"""What ``history`` says about a decision whose operator's certificate is no longer valid."""

import pytest
from structlog.testing import capture_logs

from replicator.gossip.protocol.signatures import CertificateSigner, der
from replicator.gossip.transport.certificate_authority import issue_operator
from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.replicator.cli.command import run


@pytest.mark.parametrize(("hours", "lapsed"), [(47, False), (49, True)])
@in_virtual_time
async def test_a_decision_lapses_a_day_after_its_certificate_and_is_not_called_replaced(
    tmp_path_factory, capsys, hours, lapsed
):
    with capture_logs():  # The agents would log to the command's standard output.
        async with AgentHarness(tmp_path_factory.mktemp("w"), ("fjord", "mesa")) as agents:
            operator = issue_operator(agents.authority, "kim", agents.now, days=1)
            agents.operator = CertificateSigner(operator.key, [der(operator.certificate)])
            await agents.start_all()
            agents.export("mesa", "10.2.0.1")
            await agents.clock.sleep(5)
            for weight in (30, 40):
                await agents.decide("fjord", "weight", "mesa", weight)
            for clock in agents.clocks.values():
                clock.began_ns += hours * 3600 * 10**9
            await agents.clock.sleep(2)
            words = "history", "--agent", agents.address("fjord")
            _, first, second = (await agents.run_client(run, capsys, *words)).out.splitlines()
            timeline = (await agents.run_client(run, capsys, *words, "shop/cart")).out
    assert "replaced" in first
    assert "replaced" not in second
    assert ("certificate invalid" in second) == lapsed
    assert timeline.count("by kim") == 2
    assert timeline.count("certificate invalid") == lapsed
