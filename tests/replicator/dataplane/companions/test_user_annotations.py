"""``doctor`` warns if an object is recreated without the annotations of its user."""

from tests.support.companion_harness import node, running_clusters


async def test_a_replaced_node_pool_is_reported_until_every_node_has_its_address():
    async with running_clusters("fjord") as harness:
        fjord = harness.sites["fjord"].start(advertise="nodes")
        await harness.run()
        assert fjord.problems() == {}
        fjord.companions.nodes_listed([node("old", "172.18.1.1", override="100.64.0.1")])
        assert fjord.problems() == {}
        fjord.companions.nodes_listed([node("a", "172.18.1.2"), node("b", "172.18.1.3")])
        assert ": a, b;" in fjord.problems()["annotation_lost"]
        fjord.api.put_node(node("a", "172.18.1.2", override="100.64.0.2"))
        assert ": b;" in fjord.problems()["annotation_lost"]
        fjord.api.put_node(node("b", "172.18.1.3", override="100.64.0.3"))
        assert fjord.problems() == {}
        for name in "ab":
            fjord.api.put_node(node(name, "172.18.1.2"))
        assert fjord.problems() == {}, "the user has stopped using the annotation"


async def test_a_recreated_health_service_reports_only_what_the_user_had_set():
    async with running_clusters("fjord") as harness:
        fjord = harness.sites["fjord"].start()
        marks = {"replicator.dev/global": "true", "replicator.dev/health-service": "check"}
        fjord.api.service(metadata={"annotations": marks | {"konghq.com/protocol": "grpc"}})
        await harness.run()
        check = fjord.api.get("check")
        annotations = check["metadata"]["annotations"] | {"example.com/token": "secret"}
        fjord.api.put(check | {"metadata": check["metadata"] | {"annotations": annotations}})
        fjord.api.remove("check")
        await harness.run()
        assert fjord.problems()["annotation_lost"].endswith("its annotations example.com/token")
        [saved] = fjord.companions.annotations.saved()
        assert "secret" not in saved
