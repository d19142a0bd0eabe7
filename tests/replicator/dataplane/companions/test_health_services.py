"""When a health Service fails its check, and what operators are told about it."""

from copy import deepcopy
from pathlib import Path

import pytest
import pytest_asyncio

from clusters.companion_marks import ANNOTATION_COPIED
from clusters.errors import WriteError
from replicator.dataplane.companions.ingress_annotations import BACKEND_PROTOCOL
from replicator.failover.routing.model import DataPath, Reachability
from replicator.formats.impact import DRAIN, WEIGHT, WhatIf
from replicator.gossip.origins import decisions
from tests.support.companion_harness import node, running_clusters
from tests.support.replica_mesh import CART
from tests.support.routing_harness import unreachable_in

pytestmark = pytest.mark.asyncio
CHECK = "cart-health"


@pytest_asyncio.fixture
async def harness():
    async with running_clusters("east", "west") as made:
        for site in made.sites.values():
            site.start().api.service(health_service=CHECK)
        await made.run()
        yield made


@pytest.fixture
def east(harness):
    return harness.sites["east"]


@pytest.fixture
def west(harness):
    return harness.sites["west"]


@pytest_asyncio.fixture
async def drained(harness, east):
    east.decide(decisions.DRAIN, east, decisions.DRAINED)
    await harness.run(1)
    assert not passes(east)


def passes(site, name=CHECK):
    return site.api.get(name)["spec"]["selector"] == {"app": "cart"}


def predicted(site, scenario=DRAIN, *, last=False):
    rows = site.views.impact(WhatIf(site.name, scenario, last=last), "")["items"]
    return [(row["effect"], row["after"]) for row in rows if row["output"] == "health-service"]


@pytest.mark.extended
async def test_a_health_service_selects_local_pods_and_is_never_exported(harness, east):
    east.start(export="all")
    await harness.run()
    assert passes(east)
    assert east.api.get(CHECK)["spec"]["type"] == "ClusterIP"
    assert east.node.replica.own.stated_services == {CART}
    assert east.notes() == "health Service cart-health selects the local pods"
    east.api.running.clear()
    await harness.run()
    assert "none is ready" in east.notes()


async def test_a_drain_fails_only_the_drained_clusters_health_check(harness, east, west, drained):
    assert passes(west)
    assert "this cluster is drained and west can take the clients" in east.notes()
    east.decide(decisions.DRAIN, east, decisions.UNDRAINED)
    await harness.run(1)
    assert passes(east)


@pytest.mark.parametrize(("weight", "passing"), [(0, False), (1, True)])
async def test_only_a_weight_of_zero_fails_the_health_check(harness, east, west, weight, passing):
    west.decide(decisions.WEIGHT, east, weight)
    await harness.run(1)
    assert passes(east) == passing
    assert predicted(east, WEIGHT) == ([] if passing else [("moved", ["west"])])


OBSTACLES = {
    "no ready pod": lambda _, west: west.api.running.clear(),
    "no health Service": lambda _, west: west.api.service(),
    "drained": lambda _, west: west.decide(decisions.DRAIN, west, decisions.DRAINED),
    "weight 0": lambda _, west: west.decide(decisions.WEIGHT, west, 0),
    "not permitted": lambda east, _: east.api.service(health_service=CHECK, failover="north"),
    "unreachable": lambda east, _: east.imports.router.set_paths(
        {"west": DataPath(Reachability.UNREACHABLE)}
    ),
    "dead node": lambda east, _: east.imports.router.set_paths(
        {"west": unreachable_in(nodes=["n1"])}
    ),
    "silent": lambda east, _: east.harness.mesh.cut("west"),
}


@pytest.mark.parametrize("obstacle", OBSTACLES)
async def test_the_health_check_passes_while_no_other_cluster_can_take_over(
    harness, east, west, drained, obstacle
):
    OBSTACLES[obstacle](east, west)
    await harness.run(
        east.imports.inventory.settings.stale.after + 3 if obstacle == "silent" else 2
    )
    assert passes(east)
    assert "although this cluster is drained" in east.notes()
    assert predicted(east) == [("stranded", ["east"])]
    assert predicted(east, last=True) == [("lost", [])]
    east.decide(decisions.DRAIN, east, decisions.DRAINED_LAST)
    await harness.run(1)
    assert not passes(east)
    assert "--last" in east.notes()


async def test_a_new_agent_keeps_the_health_check_failing_until_its_routes_are_current(
    harness, east, west, drained
):
    west.api.running.clear()
    east.start(restored=False)
    await harness.run(5)
    assert (passes(east), east.api.writes) == (False, [])
    assert "stays that way" in east.notes()
    east.restored = True
    await harness.run(1)
    assert passes(east)


async def test_a_deleted_health_service_of_a_drained_cluster_is_recreated_as_failing(
    harness, east, drained
):
    east.stop()
    east.api.remove(CHECK)
    east.start(restored=False)
    await harness.run()
    east.restored = True
    await harness.run()
    assert (passes(east), east.api.writes) == (False, [("create", CHECK)])


async def test_a_drain_is_pending_until_the_health_service_is_updated(harness, east):
    assert predicted(east) == [("moved", ["west"])]
    denied = WriteError("denied by a webhook", code="write_denied", retryable=True)
    east.api.refuse = lambda change: denied if change.name == CHECK else None
    order = east.decide(decisions.DRAIN, east, decisions.DRAINED).order
    await harness.run(1)
    progress = east.views.progress("east", "", order)
    assert (progress["pending"], progress["error"]) == (1, "shop/cart: denied by a webhook")
    assert "is pending" in east.notes()
    east.api.refuse = lambda _: None
    await harness.run()
    assert east.views.progress("east", "", order)["pending"] == 0


async def test_a_renamed_health_service_is_created_before_the_old_one_is_deleted(
    harness, east, drained
):
    east.api.service(health_service="probe")
    await harness.run()
    assert east.api.writes[-2:] == [("create", "probe"), ("delete", CHECK)]
    assert not passes(east, "probe")
    east.api.service()
    await harness.run()
    assert east.api.get("probe") is None


async def test_the_old_health_service_follows_a_drain_while_its_new_name_is_rejected(harness, east):
    rejection = WriteError("must start with an alphabetic character", retryable=False)
    east.api.refuse = lambda change: rejection if change.name == "3ds-health" else None
    east.api.service(health_service="3ds-health")
    await harness.run()
    east.decide(decisions.DRAIN, east, decisions.DRAINED)
    await harness.run(1)
    assert (passes(east), east.api.get("3ds-health")) == (False, None)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"health_service": "Cart_Health"}, "InvalidHealthService"),
        ({"health_service": "cart"}, "InvalidHealthService"),
        ({"health_service": "taken"}, "CompanionNameTaken"),
        ({"global": ""}, "InvalidHealthService"),
        ({"spec": {"selector": None}}, "InvalidHealthService"),
        ({"spec": {"selector": None}, "backend": "missing"}, "BackendNotFound"),
    ],
)
async def test_invalid_settings_emit_an_event_and_keep_the_existing_health_service(
    harness, east, changes, reason
):
    east.api.service("taken", **{"global": ""})
    east.api.service(**{"health_service": CHECK} | changes)
    await harness.run()
    assert reason in east.api.events
    assert (passes(east), east.api.writes) == (True, [("create", CHECK)])


async def test_a_health_service_name_may_start_with_a_digit(harness, east):
    east.api.service(health_service="3ds-health")
    await harness.run()
    assert passes(east, "3ds-health")
    assert "InvalidHealthService" not in east.api.events


async def test_the_health_service_annotation_on_a_service_export_is_reported_as_invalid(
    harness, east
):
    east.api.service("db", **{"global": ""})
    annotations = {"replicator.dev/health-service": "db-health"}
    metadata = {"namespace": "shop", "name": "db", "annotations": annotations}
    export = {"apiVersion": "multicluster.x-k8s.io/v1beta1", "kind": "ServiceExport"}
    east.api.put(export | {"metadata": metadata})
    await harness.run()
    assert "InvalidHealthService" in east.api.events


@pytest.mark.parametrize(("mode", "passing"), [("shadow", True), ("none", False)])
async def test_a_drain_fails_the_health_check_in_every_mode_except_shadow(
    harness, east, mode, passing
):
    east.start(mode).decide(decisions.DRAIN, east, decisions.DRAINED)
    await harness.run()
    assert passes(east) == passing
    assert ("no effect" in east.notes()) == passing


@pytest.mark.parametrize("advertise", ["pods", "nodes"])
@pytest.mark.parametrize("state", ["unready", "draining"])
async def test_a_failing_pod_that_is_published_as_ready_cannot_take_over_a_check(
    harness, east, west, drained, advertise, state
):
    west.api.nodes = {"n1": node("n1", west.addresses[0])}
    west.start(advertise=advertise)
    west.api.service(spec={"publishNotReadyAddresses": True}, health_service=CHECK)
    await harness.run(5)
    assert not passes(east)
    west.api.running[west.first_pod] = "n1", state
    await harness.run()
    assert passes(east)
    assert predicted(east) == [("stranded", ["east"])]
    assert "none is ready" in west.notes()


SCHEME = "traefik.ingress.kubernetes.io/service.serversscheme"


def annotate(site, name, annotations):
    """Change annotations as ``kubectl annotate`` does; None removes one."""
    edited = deepcopy(site.api.get(name))
    merged = edited["metadata"]["annotations"] | annotations
    edited["metadata"]["annotations"] = {key: value for key, value in merged.items() if value}
    site.api.put(edited)


def foreign_annotations(site):
    found = site.api.get(CHECK)["metadata"]["annotations"]
    return {key: value for key, value in found.items() if not key.startswith("replicator.dev/")}


async def test_a_health_service_follows_only_the_backend_protocol_annotations(harness, east):
    for scheme in ("https", "h2c", None):
        annotate(east, "cart", {SCHEME: scheme, "cloud.google.com/neg": "{}"})
        await harness.run()
        assert foreign_annotations(east) == ({SCHEME: scheme} if scheme else {})
    assert east.imports.writer.counters().conflicts == 0


@pytest.mark.parametrize("record", [{}, {ANNOTATION_COPIED: "{"}, {ANNOTATION_COPIED: "[]"}])
async def test_annotations_that_a_user_sets_on_a_health_service_are_kept(harness, east, record):
    annotate(east, "cart", {SCHEME: "https"})
    await harness.run()
    mine = {SCHEME: "http", "konghq.com/protocol": "grpc", "example.com/team": "shop"}
    annotate(east, CHECK, mine | record)
    east.decide(decisions.DRAIN, east, decisions.DRAINED)
    for scheme in ("h2c", None):
        annotate(east, "cart", {SCHEME: scheme})
        await harness.run()
        assert (foreign_annotations(east), passes(east)) == (mine, False)


async def test_the_reference_lists_every_copied_annotation():
    page = (Path(__file__).parents[4] / "docs/reference/annotations.md").read_text()
    assert [name for name in BACKEND_PROTOCOL if f"`{name}`" not in page] == []
