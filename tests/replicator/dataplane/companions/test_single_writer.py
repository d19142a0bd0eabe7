"""The manual's recipe for a global Service with a single writer, during switchovers."""

import re
from pathlib import Path

import pytest
import yaml

from replicator.failover.controllers.own_slices import serving_addresses
from tests.support.companion_harness import running_clusters
from tests.support.replica_mesh import CART

GUIDE = Path(__file__).parents[4] / "docs/guides/global-services.md"


def documented_selector():
    recipe = re.search(
        r"## Services with a single writer.*?```yaml(.*?)```", GUIDE.read_text(), re.DOTALL
    )
    return yaml.safe_load(recipe[1])["selector"]


def set_role(site, role):
    site.api.labels[site.first_pod] = {"app": "pg", "role": role, "site": site.name}


async def reached_during(harness, seconds):
    """Return the clusters whose pods any client could reach, if only as a fallback."""
    sites, reached = harness.sites.values(), set()

    def observe():
        for site in sites:
            reached.update(one.address for one in site.api.local(CART).endpoints)
            reached.update(*map(serving_addresses, site.api.owned(CART)))

    await harness.run(seconds, observe)
    return {site.name for site in sites if reached & {site.first_pod, *site.addresses}}


async def deploy(harness, selector, advertise="pods"):
    """Run the writer in east, and in west a standby that also has the label `role: primary`."""
    for site in harness.sites.values():
        set_role(site.start(advertise=advertise), "primary")
        site.api.service(spec={"selector": selector})
    await harness.run(4)
    return harness.sites.values()


async def test_a_selector_that_matches_the_standby_sends_no_remote_client_there_in_a_switchover():
    async with running_clusters("east", "west") as harness:
        east, _ = await deploy(harness, {"role": "primary"})
        for role in ("replica", "primary"):
            set_role(east, role)
            await harness.run(2)
            assert serving_addresses(*east.api.owned(CART)) == set()


@pytest.mark.parametrize("advertise", ["pods", "nodes"])
async def test_the_recipe_sends_no_client_to_the_standby_until_it_is_promoted(advertise):
    selector = documented_selector()
    async with running_clusters("east", "west") as harness:
        east, west = await deploy(harness, selector, advertise)
        set_role(east, "replica")
        assert "west" not in await reached_during(harness, 2)
        set_role(east, "primary")
        assert await reached_during(harness, 12) == {"east"}
        assert serving_addresses(*west.api.owned(CART))

        east.api.service(spec={"selector": selector | {"site": "west"}})
        assert "west" not in await reached_during(harness, 2)
        west.api.service(spec={"selector": selector | {"site": "west"}})
        assert await reached_during(harness, 12) == {"west"}
        assert serving_addresses(*east.api.owned(CART))
