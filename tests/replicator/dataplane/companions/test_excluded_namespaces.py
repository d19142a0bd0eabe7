"""In a namespace that ``source.namespaces`` excludes, the agent only undoes its own work."""

import pytest
import pytest_asyncio

from clusters.companion_marks import ANNOTATION_COMPANION, LABEL_COMPANION
from replicator.gossip.origins import decisions
from tests.support.companion_harness import COMPANION, running_clusters

pytestmark = pytest.mark.asyncio
EXCLUDED = {"exclude": ["shop"]}
CHECK = "check"


@pytest_asyncio.fixture
async def harness():
    async with running_clusters("east", "west") as made:
        made.sites["west"].start().api.service(health_service=CHECK)
        yield made


@pytest.fixture
def east(harness):
    return harness.sites["east"]


@pytest.mark.parametrize("name", [CHECK, COMPANION])
@pytest.mark.parametrize("wanted", [CHECK, "Not A Name", None])
async def test_companion_marks_of_a_team_cause_no_write_and_no_report(harness, east, name, wanted):
    east.start(namespaces=EXCLUDED).api.service(health_service=wanted)
    purpose = "health" if name == CHECK else "nodes"
    marks = {"annotations": {ANNOTATION_COMPANION: f"cart/{name}"}}
    east.api.service(name, {"type": "NodePort"}, marks | {"labels": {LABEL_COMPANION: purpose}})
    await harness.run(30)
    assert (east.api.writes, east.api.events) == ([], [])
    assert (east.notes(), east.imports.planner.warnings) == ("", {})


async def test_service_that_is_recreated_without_its_annotation_is_not_reported(harness, east):
    east.start(namespaces=EXCLUDED).api.service(backend="pods")
    await harness.run()
    east.api.remove("cart")
    east.api.service()
    await harness.run()
    assert east.problems() == {}


@pytest.mark.parametrize("wanted", [CHECK, None])
async def test_exclusion_keeps_a_health_service(harness, east, wanted):
    east.start().api.service(health_service=CHECK)
    await harness.run()
    east.start(namespaces=EXCLUDED).api.service(health_service=wanted)
    await harness.run(30)
    assert east.api.get(CHECK) is not None
    assert (east.api.writes, east.api.events) == ([], [])


async def test_exclusion_lets_a_failing_check_pass_again(harness, east):
    east.start().api.service(health_service=CHECK)
    await harness.run()
    east.decide(decisions.DRAIN, east, decisions.DRAINED)
    await harness.run()
    assert east.api.get(CHECK)["spec"]["selector"] != {"app": "cart"}
    east.start(namespaces=EXCLUDED)
    await harness.run()
    assert east.api.get(CHECK)["spec"]["selector"] == {"app": "cart"}


@pytest.mark.extended
async def test_exclusion_closes_the_node_ports(harness, east):
    east.start(advertise="nodes").api.service()
    await harness.run()
    assert east.api.get(COMPANION) is not None
    east.start(advertise="nodes", namespaces=EXCLUDED)
    await harness.run(30)
    assert east.api.get(COMPANION) is None
