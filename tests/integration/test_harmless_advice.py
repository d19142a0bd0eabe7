"""What ``doctor``, ``drain``, ``impact`` and ``explain`` say about a database does it no harm."""

import pytest

from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration import database_fixtures
from tests.integration.database_fixtures import said

database = database_fixtures.database

DRAIN_OF_MEMBERS = "replicator drain mesa --service shop/db"


async def darken(clusters, name):
    clusters.dropped |= {clusters.addresses(name, service)[0] for service in ("db", "web", "cart")}
    await clusters.stop(name)
    await clusters.clock.sleep(40)


@in_virtual_time
async def test_a_dark_region_gets_no_advice_to_drain_its_members(database):
    async with database as clusters:
        await darken(clusters, "mesa")
        for command in ("doctor", "doctor -o json", "status -o wide", "explain shop/db"):
            _, text = await said(clusters, command)
            assert DRAIN_OF_MEMBERS not in text, command
        assert "what a drain would move" not in text


@in_virtual_time
async def test_the_price_of_draining_dead_members_precedes_the_command(database):
    async with database as clusters:
        clusters.dropped.add(clusters.addresses("mesa", "db")[0])
        await clusters.clock.sleep(40)
        _, text = await said(clusters, "doctor")
        assert text.index("cannot rejoin") < text.index(DRAIN_OF_MEMBERS)


@in_virtual_time
async def test_a_drain_that_keeps_healthy_members_without_names_gets_a_warning(database):
    warning = "ready members of shop/db in mesa have no DNS names"
    async with database as clusters:
        await said(clusters, "drain mesa")
        assert warning not in (await said(clusters, "doctor"))[1]
        await said(clusters, "drain mesa --service shop/db")
        await darken(clusters, "mesa")
        assert warning not in (await said(clusters, "doctor -o wide"))[1]
        clusters.dropped.clear()
        await clusters.settle(60)
        status, text = await said(clusters, "doctor")
        assert (status, warning in text) == (0, True), text
        await said(clusters, "undrain mesa --service shop/db")
        assert warning not in (await said(clusters, "doctor"))[1]


@in_virtual_time
async def test_impact_counts_only_the_members_that_would_answer(database):
    async with database as clusters:
        status, text = await said(clusters, "impact mesa")
        assert (status, "majority" in text) == (0, False)
        assert "afterwards: fjord, tundra (2 of 3 members would answer)" in text
        await said(clusters, "drain tundra")
        await darken(clusters, "tundra")
        status, text = await said(clusters, "impact mesa")
        assert (status, "majority" in text) == (3, True)
        assert "afterwards: fjord (1 of 3 members would answer)" in text


@pytest.mark.slow
@in_virtual_time
async def test_last_is_offered_after_its_price_and_names_the_services_that_it_stops(database):
    async with database as clusters:
        clusters.deploy("fjord", "pay", pod=None)
        clusters.deploy("mesa", "pay")
        await clusters.settle()
        for command in ("drain mesa", "explain shop/pay"):
            _, text = await said(clusters, command)
            assert "start or promote a pod elsewhere" in text
            assert text.index("clients would fail") < text.index("--last")
        _, text = await said(clusters, "drain mesa --last")
        assert "the clients of shop/pay now have no endpoints" in text
