"""Mode ``mcs`` makes only the writes that a change needs, and none to unmanaged objects.

Writes are read from the API servers' audit logs.
"""

import asyncio
import os
from collections import Counter

import pytest

from testbed.kube.api import Object
from testbed.objects import (
    IMPORTED_SERVICE_LABEL,
    NAMESPACE,
    SLICES,
    SOURCE_LABEL,
    change,
    endpoint,
    endpoint_slice,
    names,
    readiness,
)

from .multicluster import (
    MulticlusterMesh,
    by_name,
    exports_in,
    imports_in,
    managed_slices_of,
    services_in,
)

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.asyncio(loop_scope="session"),
    # The individual waits have shorter timeouts with better messages; this is only a backstop.
    pytest.mark.timeout(600, func_only=True),
]

IDLE_SECONDS = int(os.environ.get("REPLICATOR_E2E_IDLE_SECONDS", "30"))
"""How long the idle system is observed."""
WRITTEN = (SLICES, services_in(), imports_in(), exports_in())


def without_other_events(calls, name):
    """Drop the warnings about other tests' services, which come up to 3 s after a restart."""
    return [call for call in calls if call.resource != "events" or name in call.name]


async def writes(
    mcs: MulticlusterMesh, marks: dict[str, int], cluster: str, name: str
) -> Counter[str]:
    """Count the agent's writes since ``marks``, by ``verb resource[/status]``."""
    return Counter(
        f"{call.verb} {call.resource}{'/status' if call.path.endswith('/status') else ''}"
        for call in without_other_events(await mcs.writes_since(marks, cluster), name)
    )


@pytest.mark.slow
async def test_an_idle_system_writes_nothing(mcs: MulticlusterMesh, name: str) -> None:
    for host, cluster in enumerate(mcs.planes):
        await mcs.offer(cluster, name, {f"10.3.40.{host}": True, f"10.3.41.{host}": False})
    await mcs.expect_everywhere(name, set(mcs.planes))
    for cluster in mcs.planes:
        await mcs.expect_export(cluster, name)
    marks = await mcs.marks()

    happened = await asyncio.gather(
        *(
            plane.admin.events_within(path, IDLE_SECONDS)
            for plane in mcs.planes.values()
            for path in WRITTEN
        )
    )

    assert [event for events in happened for event in events] == []
    for cluster in mcs.planes:
        calls = without_other_events(await mcs.calls_since(marks, cluster), name)
        written = [call.resource for call in calls if call.is_write]
        # The checkpoint records the distance of each peer once it is known.
        assert set(written) <= {"configmaps"}
        assert len(written) <= len(mcs.others(cluster))


@pytest.mark.slow
async def test_exporting_changing_and_unexporting_a_service_make_only_the_necessary_writes(
    mcs: MulticlusterMesh, name: str
) -> None:
    marks = await mcs.marks()
    await mcs.offer("east", name, {f"10.3.42.{host}": True for host in range(1, 51)})
    await mcs.expect_everywhere(name, {"east"})
    await mcs.expect_export("east", name)
    await mcs.flush()
    for cluster in mcs.planes:
        wanted = {
            "create serviceimports": 1,
            "create services": 1,
            "create endpointslices": 1,
            "update serviceimports": 1,  # the address of the derived Service
            "update serviceimports/status": 2,  # first Pending, then Ready
        }
        if cluster == "east":
            wanted["update serviceexports/status"] = 1
        assert await writes(mcs, marks, cluster, name) == wanted

    marks = await mcs.marks()
    after = {f"10.3.42.{host}": host != 7 for host in range(1, 51)}
    await change(mcs.planes["east"].admin, name, after)
    for cluster in mcs.planes:
        await mcs.expect(cluster, name, after, source="east")
    await mcs.flush()
    for cluster in mcs.planes:
        assert await writes(mcs, marks, cluster, name) == {"update endpointslices": 1}

    marks = await mcs.marks()
    await mcs.planes["east"].admin.delete(f"{exports_in()}/{name}")
    await mcs.expect_nowhere(name)
    await mcs.flush()
    for cluster in mcs.planes:
        found = await writes(mcs, marks, cluster, name)
        assert found == {
            "delete endpointslices": 1,
            "update serviceimports/status": 1,  # no exporter during the grace period
            "delete services": 1,
            "delete serviceimports": 1,
        }


@pytest.mark.slow
async def test_deletions_during_an_agent_outage_are_not_resurrected(
    mcs: MulticlusterMesh, name: str
) -> None:
    east, gone = mcs.planes["east"].admin, f"{name}-gone"
    await mcs.offer("east", name, {"10.3.43.1": True, "10.3.43.2": True})
    await mcs.offer("east", gone, {"10.3.44.1": True})
    await mcs.expect_everywhere(name, {"east"})
    await mcs.expect_everywhere(gone, {"east"})
    await mcs.flush()

    await mcs.agents["west"].kill()
    await change(east, name, {"10.3.43.2": True})
    await east.delete(f"{exports_in()}/{gone}")
    await mcs.expect_none("north", gone, seconds=20.0)
    # When west's agent returns, only north's can tell it of the deletions.
    await mcs.agents["east"].kill()
    marks = await mcs.marks(settled=False)
    await mcs.agents["west"].start()

    await mcs.expect("west", name, {"10.3.43.2": True}, source="east")
    await mcs.expect_none("west", gone, seconds=20.0)
    await mcs.agents["east"].start()
    await mcs.flush()

    for cluster in ("east", "north", "west"):
        calls = without_other_events(await mcs.writes_since(marks, cluster), name)
        assert [call for call in calls if call.verb == "create"] == []
        await mcs.expect(cluster, name, {"10.3.43.2": True}, source="east")
        await mcs.expect_none(cluster, gone, seconds=20.0)


@pytest.mark.slow
async def test_unmanaged_objects_with_the_imports_name_are_left_alone(
    mcs: MulticlusterMesh, name: str
) -> None:
    west = mcs.planes["west"].admin
    service_import: Object = {
        "apiVersion": "multicluster.x-k8s.io/v1beta1",
        "kind": "ServiceImport",
        "metadata": {"name": name},
        "spec": {"type": "ClusterSetIP", "ports": [{"port": 1, "name": "theirs"}]},
    }
    service = {"metadata": {"name": name}, "spec": {"ports": [{"port": 5432}]}}
    labels = {IMPORTED_SERVICE_LABEL: name, SOURCE_LABEL: "east"}
    theirs = endpoint_slice(f"{name}-theirs", "other", [endpoint("10.9.9.9")])
    theirs["metadata"]["labels"].update(labels)
    before = [
        await west.create(imports_in(), service_import),
        await west.create(services_in(), service),
        await west.create(SLICES, theirs),
    ]
    marks = await mcs.marks()

    await mcs.offer("east", name, {"10.3.45.1": True})
    await mcs.expect_import("north", name, {"east"})
    await mcs.flush()
    await mcs.agents["west"].restart()
    await mcs.flush()
    await mcs.planes["east"].admin.delete(f"{exports_in()}/{name}")
    await mcs.expect_none("north", name, seconds=20.0)
    await mcs.flush()

    paths = (f"{imports_in()}/{name}", f"{services_in()}/{name}", f"{SLICES}/{name}-theirs")
    for path, was in zip(paths, before, strict=True):
        now = await west.get(path)
        assert now["metadata"]["uid"] == was["metadata"]["uid"]
        assert now["metadata"]["resourceVersion"] == was["metadata"]["resourceVersion"]
    asked = [call for call in await mcs.writes_since(marks, "west") if name in call.name]
    # The agent only warns, at most once after each start.
    assert {(call.verb, call.resource, call.code) for call in asked} == {("create", "events", 201)}
    assert len(asked) <= 2
    # The API server's repair loop can write an Event about a Service that was just created.
    selector = {"fieldSelector": f"involvedObject.name={name},source=crdt-replicator"}
    events = await west.get(f"/api/v1/namespaces/{NAMESPACE}/events", selector)
    assert {event["reason"] for event in events["items"]} == {"ImportNotManaged"}


@pytest.mark.covers("K12")
async def test_a_local_service_with_the_imports_name_keeps_only_local_endpoints(
    mcs: MulticlusterMesh, name: str
) -> None:
    """The derived Service is separate, so ``cluster.local`` names stay local."""
    west = mcs.planes["west"].admin
    await mcs.offer("west", name, {"10.4.46.1": True})
    await mcs.offer("east", name, {"10.3.46.1": True})
    both = {"10.4.46.1": True, "10.3.46.1": True}

    one = (await mcs.expect_everywhere(name, {"east", "west"}))["west"]

    assert readiness(one.slices) == both
    own = await west.get(SLICES, {"labelSelector": f"kubernetes.io/service-name={name}"})
    assert names(own["items"]) == {name}
    assert readiness(own["items"]) == {"10.4.46.1": True}
    theirs = await west.get(SLICES, managed_slices_of(name))
    assert {
        each["metadata"]["labels"]["kubernetes.io/service-name"] for each in theirs["items"]
    } == {one.derived["metadata"]["name"]}
    assert len((await west.get(services_in(), by_name(name)))["items"]) == 1
