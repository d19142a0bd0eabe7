"""The guide for hubs and edge sites. The sites are c0 and c3 onwards, and the hubs c1 and c2."""

import re
from collections import Counter
from itertools import permutations
from pathlib import Path

import pytest
import yaml

from replicator.reports.diagnosis.findings import assess
from tests.support.clustersets import firing, on_clusters

ROOT = Path(__file__).parents[2]
GUIDE = (ROOT / "docs/guides/hubs-and-edge-sites.md").read_text()
VALUES, ANNOTATIONS = (
    yaml.safe_load(re.sub(r"hub(\d)", r"c\1", block))
    for block in re.findall(r"```yaml\n(.*?)```", GUIDE, re.DOTALL)
)
HUBS = [peer["cluster"] for peer in VALUES["config"]["peers"]]


def connect_through_hubs(world):
    sites = [name for name in world.names if name not in HUBS]
    world.peers = dict.fromkeys(world.names, HUBS)
    world.unrouted |= set(permutations(sites, 2))
    world.round_trip = lambda *_: 0.02
    return sites


@pytest.mark.slow
@on_clusters(4, clients=("c0", "c1"), relays=True)
async def test_site_uses_only_hubs_and_an_offline_site_raises_only_the_listed_alerts(world):
    connect_through_hubs(world)
    policy = {"failover": ANNOTATIONS["replicator.dev/failover"]}
    world.deploy("web", dict.fromkeys(world.names, 2), policy)
    world.declare("c1", "web", {"global": "true"})
    await world.begin(settle=30)
    assert not assess(world["c0"].views.status())
    assert not [*firing(world, "c0"), *firing(world, "c1")]
    assert not world.network.dials["c0", "c3"]
    world.darken("c3")
    await world.clock.sleep(70)
    silenced = dict(re.findall(r"^\| `(\w+)` \| `(\w+)` \|$", GUIDE, re.MULTILINE))
    alerts = [*firing(world, "c0"), *firing(world, "c1")]
    assert {labels.get(silenced.get(name)) for name, labels in alerts} == {"c3"}
    world.scale("c0", "web", 0)
    assert world.goes_to("web") == {"c1"}
    world.darken("c1")
    assert await world.failover_seconds(["web"]) < 10
    assert world.goes_to("web") == {"c2"}


@pytest.mark.slow
@on_clusters(6, clients=("c0", "c3", "c4", "c5"), relays=True)
async def test_nearest_spreads_the_sites_over_equally_near_hubs(world):
    sites = connect_through_hubs(world)
    services = [f"s{number}" for number in range(6)]
    for service in services:
        world.deploy(service, dict.fromkeys(HUBS, 1), {"failover": "nearest"})
    await world.begin(settle=25)
    uses = [Counter(hub for site in sites for hub in world.goes_to(s, site)) for s in services]
    assert {one.total() for one in uses} == {len(sites)}
    assert any(len(one) == len(HUBS) for one in uses)
