"""What the commands say about the members of a database, with three running agents."""

import re
from pathlib import Path

import pytest

from testbed.virtual.virtual_loop import in_virtual_time
from tests.install.guides import shell_blocks
from tests.integration import database_fixtures
from tests.integration.database_fixtures import said

database = database_fixtures.database

REMOVAL_GUIDE = Path(__file__).parents[2] / "docs/guides/add-remove-cluster.md"
NAMES_STAY, NAMES_GO = "members keep their DNS names", "lose their DNS names"


@pytest.mark.slow
@in_virtual_time
async def test_a_drain_of_the_cluster_says_that_members_keep_their_names(database):
    async with database as clusters:
        for command in (
            "impact mesa",
            "drain mesa --dry-run",
            "weight mesa 0",
            "drain mesa --wait",
        ):
            status, text = await said(clusters, command)
            assert (status, NAMES_STAY in text, NAMES_GO in text) == (0, True, False), text
        _, text = await said(clusters, "explain shop/db")
        assert "DNS keeps its 1 StatefulSet member despite the drain and weight" in text
        assert (await said(clusters, "doctor"))[0] == 0


@in_virtual_time
async def test_a_drain_of_the_service_and_forget_say_that_names_go(database):
    async with database as clusters:
        drain = "drain mesa --service shop/db"
        for command in (f"{drain} --dry-run", drain):
            assert f"shop/db in mesa {NAMES_GO}" in (await said(clusters, command))[1]
        assert "DNS does not list its 1" in (await said(clusters, "explain shop/db"))[1]
        assert NAMES_GO not in (await said(clusters, "drain mesa --service shop/web"))[1]
        assert f"shop/db in tundra {NAMES_GO}" in (await said(clusters, "forget tundra --yes"))[1]


@pytest.mark.slow
@pytest.mark.parametrize("services", [["db"], ["db", "web", "cart"]], ids=["pod", "region"])
@in_virtual_time
async def test_doctor_advises_a_second_service_for_dead_members_and_no_drain_of_the_cluster(
    database, services
):
    async with database as clusters:
        clusters.dropped |= {clusters.addresses("mesa", name)[0] for name in services}
        if len(services) > 1:
            await clusters.stop("mesa")
        await clusters.clock.sleep(40)
        status, text = await said(clusters, "doctor")
        assert status == 1
        assert "1 service possibly failing for clients in fjord" in text
        assert "second Service" in text
        assert ("`replicator drain mesa --service shop/db`" in text) == (services == ["db"])
        assert "`replicator drain mesa`" not in text


@in_virtual_time
async def test_members_fail_a_drain_only_if_no_other_cluster_has_any(database):
    async with database as clusters:
        status, text = await said(clusters, "drain mesa --wait")
        assert (status, "mesa is drained" in text) == (0, True), text
        for name in ("fjord", "tundra"):
            clusters.stores[name].remove("EndpointSlice", "shop", "db-ipv4")
        await clusters.settle()
        status, text = await said(clusters, "drain mesa --wait")
        assert (status, "clients of shop/db stay on mesa" in text) == (1, True), text


@pytest.mark.slow
@in_virtual_time
async def test_reports_say_that_clients_which_dial_members_stay(database):
    async with database as clusters:
        for command in ("impact mesa", "drain mesa --wait"):
            _, text = await said(clusters, command)
            assert "clients that dial members, as Kafka's do, stay" in text
        _, text = await said(clusters, "doctor")
        assert "clients that dial the members of shop/db stay" in text


@in_virtual_time
async def test_the_removal_guides_check_fails_while_the_cluster_runs_a_member(database):
    block = shell_blocks(REMOVAL_GUIDE.read_text("utf-8").partition("## Remove a cluster")[2])[0]
    commands = re.findall(r"replicator --context east (.*) &&", block.replace("west", "mesa"))
    async with database as clusters:
        clusters.deploy("fjord", "web")
        clusters.deploy("tundra", "web")
        await clusters.settle()
        answers = [await said(clusters, command) for command in commands]
        [refusal] = (text for status, text in answers if status)
        assert "mesa runs members of shop/db" in refusal
        assert "forgotten" not in (await said(clusters, "history"))[1]

        clusters.stores["mesa"].remove("EndpointSlice", "shop", "db-ipv4")
        await clusters.settle()
        assert {(await said(clusters, command))[0] for command in commands} == {0}


@in_virtual_time
async def test_forget_warns_of_members_even_if_the_decision_then_fails(database, monkeypatch):
    async with database as clusters:
        monkeypatch.delenv("REPLICATOR_OPERATOR")
        status, text = await said(clusters, "forget mesa --yes")
        assert (status, f"warning: the members of shop/db in mesa {NAMES_GO}" in text) == (2, True)
