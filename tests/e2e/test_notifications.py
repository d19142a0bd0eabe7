"""With the manual's configuration, a real Alertmanager tells the right people of each outage."""

import asyncio

import pytest

from testbed.kube.prometheus import alertmanager_programs
from testbed.world.schedule import CROWD

from .alertmanager import running_alertmanager
from .stories import FAULT

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(300, func_only=True)]
ONLY_IN_WEST = "/ab/"
OTHER_TEAM = "1 neighbour west healthy 2"
"""Exports ``ci0/app`` from west."""


@pytest.fixture
def notify(tmp_path):
    """Return a function that gives the critical notifications of a story."""
    programs = alertmanager_programs()
    if programs is None:
        pytest.skip("Debian's package of Alertmanager cannot be fetched here")

    async def replay(story, *, with_silence=False):
        async with running_alertmanager(programs, tmp_path) as alertmanager:
            if with_silence:
                await alertmanager.silence_as_in_the_manual()
            await alertmanager.replay(story.alerts)
            return alertmanager.pages

    return lambda story, **options: asyncio.run(replay(story, **options))


def two_outages(play):
    steps = f"{FAULT} refuse west service=pay 900", f"{FAULT + 120} refuse west service=web 900"
    return play({"pay": ONLY_IN_WEST, "web": ONLY_IN_WEST, "api": ONLY_IN_WEST}, *steps, minutes=5)


@pytest.mark.slow
def test_second_outage_is_notified_while_the_first_is_paging(play, notify):
    pages = notify(two_outages(play))
    assert [page.services for page in pages] == [{"shop/pay"}, {"shop/pay", "shop/web"}]


@pytest.mark.slow
def test_second_outage_is_notified_while_the_first_is_silenced(play, notify):
    pages = notify(two_outages(play), with_silence=True)
    assert [page.services for page in pages] == [{"shop/web"}]


@pytest.mark.slow
def test_route_of_a_team_gets_only_the_services_of_its_namespace(play, notify):
    story = play({"web": ONLY_IN_WEST}, OTHER_TEAM, f"{FAULT} cut west 900", minutes=4)
    received = sorted((page.receiver, page.services) for page in notify(story))
    assert received == [("platform", {"ci0/app"}), ("shop", {"shop/web"})]


@pytest.mark.slow
def test_dark_region_with_fifteen_lost_services_sends_at_most_three_pages(play, notify):
    lost = dict.fromkeys(CROWD[:14], ONLY_IN_WEST)
    steps = OTHER_TEAM, f"{FAULT} cut west 900"
    story = play(lost | {"web": "a/a/a"}, *steps, minutes=6, clients=("east", "north"))
    pages = notify(story)
    assert len(pages) <= 3
    notified = {
        (alert["labels"]["local_cluster"], alert["labels"].get("name"))
        for page in pages
        for alert in page.alerts
    }
    names = ["ci0/app", *(f"shop/{service}" for service in lost)]
    assert notified == {(cluster, name) for cluster in ("east", "north") for name in names}
