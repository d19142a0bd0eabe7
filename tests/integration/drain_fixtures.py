"""A clusterset, services and counts of connections for the tests of drains."""

from datetime import UTC, datetime

import pytest

from replicator.gossip.transport.certificate_authority import issue_operator, save_pair
from replicator.reports.views import drains as drain_views
from testbed.virtual.agent_harness import manifest
from testbed.virtual.modelled_clusters import GLOBAL

NO_DELAY = "no closing delay is set"
NODE = {"nodes": {"count": 1, "names": ["n1"]}, "services": None, "reason": "it is IPVS"}


class Census:
    """Reports each number of connections to fjord once, and then the last one."""

    has_node_agents = True

    def __init__(self, *numbers, stay=None, uncounted=(), awaited=True, **more):
        self.more, self.awaited = more, awaited
        self.numbers, self.stay, self.uncounted = list(numbers), stay, list(uncounted)

    def count(self, cluster, service, within):
        number = self.numbers[0]
        if within is not None and len(self.numbers) > 1:
            del self.numbers[0]
        row = {"service": "shop/cart", "cluster": "fjord", "connections": number, "stay": self.stay}
        items = [row | {"awaited": self.awaited}] if number else []
        return {
            "node_agents": True,
            "age_seconds": 0,
            "items": items,
            "uncounted": self.uncounted,
            "counts_direct": True,
            **self.more,
        }


def with_selector(agents):
    agents.deploy_everywhere("cart")


def with_backend(agents, name="cart", clusters=("fjord", "mesa")):
    for cluster in clusters:
        agents.deploy(cluster, f"{name}-local", annotations={})
        backend = GLOBAL | {"replicator.dev/backend": f"{name}-local"}
        agents.deploy(cluster, name, pod=None, selector=None, annotations=backend)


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
    return lambda *words: agents.run_cli(capsys, *words)
