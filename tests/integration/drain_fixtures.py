"""A clusterset for the tests of drains."""

from datetime import UTC, datetime

import pytest

from replicator.agent.views import drains as drain_views
from replicator.transport.certificate_authority import issue_operator, save_pair
from testbed.virtual.agent_harness import manifest
from tests.replicator.cli.command import run


@pytest.fixture
async def cli(agents, capsys, monkeypatch):
    """Runs commands against mesa. Fjord and tundra have cart; only fjord has pay."""
    operator = issue_operator(agents.authority, "oncall", datetime.now(UTC))
    save_pair(operator, agents.authority, agents.folder / "operator")
    monkeypatch.setenv("REPLICATOR_OPERATOR", str(agents.folder / "operator"))
    monkeypatch.setenv("REPLICATOR_AGENT", agents.address("mesa"))
    monkeypatch.setattr(drain_views, "PAGE", 1)
    agents.export("fjord", "10.20.1.4")
    agents.export("tundra", "10.40.1.4")
    pay = manifest("10.20.2.4", name="pay-1", service="pay")
    (agents.folder / "fjord" / "source" / "pay.yaml").write_text(pay)
    await agents.start_all()
    await agents.wait_replicated("fjord", "10.20.1.4", "10.20.2.4")
    await agents.wait_replicated("tundra", "10.40.1.4")
    await agents.until(
        lambda: all(agents[one].local.imports.router.current for one in agents.running)
    )
    return lambda *words: agents.run_client(run, capsys, *words)
