"""Agents forget what was deleted, and do little for Services that nobody shares."""

import asyncio
from contextlib import asynccontextmanager
from itertools import pairwise

import pytest

from clusters.kubernetes.cluster import KubernetesCluster
from clusters.model import ServiceKey
from clusters.reading import catalog, objects
from replicator.agent.import_pipeline import ImportPipeline
from replicator.failover.controllers.router import NodeIndex
from replicator.failover.controllers.service_planner import ServicePlanner
from replicator.reports.views.drains import WhatIf
from testbed.virtual.object_store import clone, key_of
from testbed.world.schedule import CLUSTERS, Schedule
from tests.clusters.makers import HTTP, endpoints_of, entry, object_of, slice_of
from tests.explorer.runner import in_world
from tests.support.containers import container_sizes
from tests.support.routing_harness import CONTROLLER
from tests.support.slow_cases import slow_after_first

SERVICES = {"web": "ab/ab/ab"}
GLOBAL = {"replicator.dev/global": "true"}
KINDS = {
    "global": GLOBAL | {"replicator.dev/health-service": "true"},
    "front": GLOBAL | {"replicator.dev/backend": "unshared"},
    "orphan": GLOBAL | {"replicator.dev/backend": "missing"},
    "exported": {},
    "unshared": {},
    "mistaken": {"replicator.dev/globl": "true"},
}
LIMITS = {
    "replicator.agent.event_buffer._MAX_BYTES": 0,
    "replicator.failover.controllers.notices.lost_annotations.REMEMBER_HOURS": 2 / 3600,
    "replicator.failover.controllers.notices.lost_annotations._EXPIRY_INTERVAL_SECONDS": 1,
    "replicator.failover.controllers.plan_writer._FAILED_SECONDS": 2,
    "replicator.failover.controllers.plan_writer._REVERT_WINDOW_SECONDS": 2,
    "replicator.failover.probing.reader.FLAP_SECONDS": 2,
    "replicator.failover.probing.reader.MOST_ZONES": 4,
    "replicator.gossip.replication.sending._CACHED_CHUNKS": 1,
    "replicator.failover.routing.history.MOST_DELETED": 4,
}
"""Some history is kept on purpose. Two rounds reach these limits, so no container is exempt."""


@asynccontextmanager
async def running(world):
    async with world.agents:
        for name in CLUSTERS:
            await world.agents.start(name)
        await world.clock.sleep(8)
        yield world.agents


def deploy(world, cluster, key, annotations, subnet, pods=2):
    """Create a Service with its slice and Endpoints object. ``subnet`` names all that is new."""
    put, place = world.clusters[cluster].store.put, {"namespace": key.namespace}
    has_backend = "replicator.dev/backend" in annotations
    spec = {"ports": [HTTP]} | ({} if has_backend else {"selector": {"app": key.name}})
    put(object_of("Service", key.name, metadata={"annotations": annotations}, spec=spec, **place))
    if has_backend:
        return
    addresses = [f"10.{CLUSTERS.index(cluster) + 1}.{subnet}.{n + 1}" for n in range(pods)]
    world.network.external.update(addresses)
    where = {"nodeName": f"node-{subnet}", "zone": f"zone-{subnet}", "ready": True}
    entries = (entry(address, uid=address, **where) for address in addresses)
    pod_slice = slice_of(key.name, *entries, service=key.name, **place)
    pod_slice["metadata"]["labels"] |= CONTROLLER
    put(pod_slice)
    subset = {"addresses": [{"ip": address} for address in addresses], "ports": [HTTP]}
    put(endpoints_of(key.name, subset, **place))


def deploy_preview(world, name, number):
    """Create a Node, a namespace, and Services of each kind in it and in one that stays."""
    put, suffix, subnet = world.clusters[name].store.put, f"-pr{number}", 10 + number
    address = {"type": "InternalIP", "address": f"10.{CLUSTERS.index(name) + 1}.201.{subnet}"}
    put(
        {"kind": "Node", "metadata": {"name": f"node-{subnet}"}, "status": {"addresses": [address]}}
    )
    put(object_of("Namespace", f"team{suffix}"))
    for namespace in ("shop", f"team{suffix}"):
        for kind, marks in KINDS.items():
            annotations = {k: v + suffix if k.endswith("backend") else v for k, v in marks.items()}
            deploy(world, name, ServiceKey(namespace, kind + suffix), annotations, subnet)
        put(object_of("ServiceExport", f"exported{suffix}", namespace=namespace))
    if name == "west":  # The others lack this Service and this namespace.
        put(object_of("Namespace", f"west{suffix}"))
        deploy(world, name, ServiceKey(f"west{suffix}", "large"), GLOBAL, subnet, pods=101)
        deploy(world, name, ServiceKey(f"west{suffix}", "exported"), {}, subnet)
        put(object_of("ServiceExport", "exported", namespace=f"west{suffix}"))


def delete_preview(store, number):
    store.remove("Node", "", f"node-{10 + number}")
    for kind, namespace, name in map(key_of, store.everything()):
        if f"-pr{number}" in namespace + name:
            store.remove(kind, namespace, name)


async def churn_once(world, number):
    for name, cluster in world.clusters.items():
        deploy_preview(world, name, number)
        cluster.set_state(cluster.ready_pods("web"), "gone")
        cluster.set_state([cluster.add_pod("web", zone) for zone in "ab"], "ready")
    await world.clock.sleep(4)
    for name in CLUSTERS:
        views = world.agents[name].views
        views.status()
        views.metrics()
        views.drains.impact(WhatIf("west"), "")
        for kind in KINDS:
            views.explanations.explain(ServiceKey("shop", f"{kind}-pr{number}"), None)
    for cluster in world.clusters.values():
        delete_preview(cluster.store, number)
    await world.clock.sleep(8)


def growing_containers(rounds=5):
    """Return the sizes of the containers that grew in every round."""

    async def churn(world):
        sizes = []
        async with running(world) as agents:
            for number in range(rounds):
                await churn_once(world, number)
                sizes.append(container_sizes(*(agents[n] for n in CLUSTERS), *asyncio.all_tasks()))
        return sizes

    with pytest.MonkeyPatch.context() as patch:
        for name, limit in LIMITS.items():
            patch.setattr(name, limit)
        sizes = in_world(Schedule(SERVICES, node_ports=("north",)), churn)
    series = {name: [one[name] for one in sizes] for name in sizes[-1]}
    return {name: one for name, one in series.items() if all(a < b for a, b in pairwise(one))}


@pytest.mark.parametrize("has_crds", slow_after_first([True, False]))
def test_no_container_keeps_growing_while_objects_with_new_names_come_and_go(has_crds, monkeypatch):
    if not has_crds:
        monkeypatch.setattr(ImportPipeline, "_poll_import_crd", lambda _: None)
    assert growing_containers() == {}


@pytest.mark.slow
def test_the_churn_finds_a_planted_leak(monkeypatch):
    monkeypatch.setattr(NodeIndex, "discard", lambda *_: None)
    assert "NodeIndex._nodes" in growing_containers(rounds=3)


def test_unshared_services_are_neither_parsed_nor_planned_until_one_opts_in(monkeypatch):
    keys = [ServiceKey("shop", f"app-{number}") for number in range(20)]
    parsed, planned = [], set()
    read, plan = objects._entry_fields, ServicePlanner.plan

    def counted_read(value, *rest):
        if (value.get("ip") or value["addresses"][0]).startswith(("10.1.50.", "10.1.51.")):
            parsed.append(value)
        return read(value, *rest)

    def counted_plan(planner, key, *rest):
        planned.add(key)
        return plan(planner, key, *rest)

    monkeypatch.setattr(objects, "_entry_fields", counted_read)
    monkeypatch.setattr(ServicePlanner, "plan", counted_plan)

    async def work(world):
        for key in keys:
            deploy(world, "east", key, {}, 50, pods=10)
        async with running(world) as agents:
            east, store = agents["east"], world.clusters["east"].store
            east.views.status()
            east.views.metrics()
            for kind in ("EndpointSlice", "Endpoints"):
                list(east.local.source._catalog.replace_all(kind, store.list(kind), force=True))
            assert parsed == []
            assert "10.1.50.10" in east.local.source.pods()

            for key in keys:
                deploy(world, "east", key, {}, 51, pods=10)
            await world.clock.sleep(1)
            assert len(parsed) <= 2 * len(keys), "one old and one new entry show that it changed"
            assert planned.isdisjoint(keys)

            parsed.clear()
            deploy(world, "east", keys[0], GLOBAL, 51, pods=10)
            await world.clock.sleep(1)
            published = agents["west"].local.imports.inventory.remote_view.view(keys[0])["east"]
            assert {one.address for one in published} == {f"10.1.51.{n}" for n in range(1, 11)}
            assert (len(parsed), planned.intersection(keys)) == (10, {keys[0]})

    in_world(Schedule(SERVICES), work)


def test_the_first_lists_defer_no_slice_of_a_shared_service(monkeypatch):
    deferred, defer = set(), catalog.defer_slice

    def counted_defer(manifest, ref, arrival):
        deferred.add(ref.name)
        return defer(manifest, ref, arrival)

    monkeypatch.setattr(catalog, "defer_slice", counted_defer)

    async def work(world):
        for subnet, name in enumerate(("global", "exported", "unshared"), 50):
            deploy(world, "east", ServiceKey("shop", name), KINDS[name], subnet)
        world.clusters["east"].store.put(object_of("ServiceExport", "exported"))
        async with running(world):
            assert deferred == {"unshared"}

    in_world(Schedule(SERVICES), work)


@pytest.mark.slow
def test_an_agent_that_knows_services_before_their_slices_changes_no_slice(monkeypatch):
    listed = KubernetesCluster.listed

    async def late_slices(cluster, resource, listing):
        await asyncio.sleep(5 if resource.kind == "EndpointSlice" else 0)
        return await listed(cluster, resource, listing)

    def slices(world):
        return [clone(world.clusters[name].store.list("EndpointSlice")) for name in CLUSTERS]

    async def work(world):
        key = ServiceKey("shop", "near")
        for name in CLUSTERS:
            deploy(world, name, key, GLOBAL | {"replicator.dev/affinity": "local"}, 50)
        async with running(world) as agents:
            before = slices(world)
            monkeypatch.setattr(KubernetesCluster, "listed", late_slices)
            await agents.stop("east")
            await agents.start("east")
            for _ in range(10):
                await world.clock.sleep(1)
                assert not agents["east"].views.status()["routing"]["affected"]
            assert agents["east"].local.imports.started
            assert slices(world) == before

    in_world(Schedule(SERVICES), work)
