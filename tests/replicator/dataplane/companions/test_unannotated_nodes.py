"""A Node's own address may bypass the VPN that the annotation of other Nodes selects."""

from contextlib import asynccontextmanager

import pytest

from tests.support.companion_harness import node, running_clusters

VPN, OWN, NEW = "100.64.0.1", "172.18.1.2", "172.18.1.3"


@asynccontextmanager
async def fjord_with_pods(*, is_annotated):
    """Yield fjord, with pods on n1 and n2 and one that waits for n3, and what mesa sees of it.

    Annotating n1 makes a majority, because the Node ``idle`` has the annotation already.
    """
    async with running_clusters("fjord", "mesa") as harness:
        mesa = harness.sites["mesa"].start()
        fjord = harness.sites["fjord"].start(advertise="nodes")
        fjord.api.put_node(node("idle", "172.18.1.9", override="100.64.0.9"))
        if is_annotated:
            fjord.api.put_node(node("n1", "172.18.1.1", override=VPN))
        fjord.api.running |= {"10.1.0.2": ("n2", "ready"), "10.1.0.3": ("n3", "ready")}
        fjord.api.service()

        async def published():
            await harness.run(5)
            return set(mesa.visible_addresses(fjord))

        yield fjord, published


@pytest.mark.parametrize("leader", ["same", "next"])
async def test_a_published_node_stays_and_a_new_one_waits_for_its_annotation(leader):
    async with fjord_with_pods(is_annotated=False) as (fjord, published):
        await published()
        fjord.api.put_node(node("n1", "172.18.1.1", override=VPN))
        assert await published() == {VPN, OWN}
        if leader == "next":
            fjord.api.nodes["n3"] = node("n3", NEW)
            fjord.start(advertise="nodes")
        else:
            fjord.api.put_node(node("n3", NEW))
        assert await published() == {VPN, OWN}
        assert "lacks the annotation" in fjord.problems()["node_without_address"]
        fjord.api.put_node(node("n3", NEW, override="100.64.0.3"))
        assert await published() == {VPN, OWN, "100.64.0.3"}


async def test_a_first_installation_publishes_only_the_annotated_nodes():
    async with fjord_with_pods(is_annotated=True) as (_, published):
        assert await published() == {VPN}


async def test_an_upgrade_keeps_the_nodes_that_the_former_release_published():
    async with fjord_with_pods(is_annotated=False) as (fjord, published):
        await published()
        fjord.api.nodes["n1"] = node("n1", "172.18.1.1", override=VPN)
        fjord.start(advertise="nodes")
        assert await published() == {VPN, OWN}


async def test_the_rule_outlasts_the_annotated_nodes_until_a_user_removes_the_annotation():
    async with fjord_with_pods(is_annotated=True) as (fjord, published):
        await published()
        fjord.stop()
        del fjord.api.nodes["n1"], fjord.api.nodes["idle"]
        fjord.start(advertise="nodes")
        fjord.api.put_node(node("n3", NEW))
        assert await published() == set()
        fjord.api.put_node(node("n3", NEW, override=VPN))
        fjord.api.put_node(node("n3", NEW))
        assert await published() == {OWN, NEW}
