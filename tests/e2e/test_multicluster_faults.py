"""Mode ``mcs`` under agent restarts, CRD removal and external edits.

Writes are read from the API servers' audit logs.
"""

import asyncio

import pytest

from testbed.objects import SLICES, readiness

from .multicluster import (
    Imported,
    MulticlusterMesh,
    apply_crds,
    by_name,
    imports_in,
    remove_crds,
    services_in,
)

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.asyncio(loop_scope="session"),
    # The individual waits have shorter timeouts with better messages; this is only a backstop.
    pytest.mark.timeout(600, func_only=True),
]


def consumer_view(one: Imported) -> tuple[object, ...]:
    """Return the fields that consumers use, without UIDs and versions."""
    spec, derived = one.service_import["spec"], one.derived["spec"]
    return spec["ports"], spec["type"], derived["ports"], readiness(one.slices)


@pytest.mark.slow
async def test_restarting_all_agents_rewrites_no_import_object(
    mcs: MulticlusterMesh, name: str
) -> None:
    await mcs.offer("east", name, {"10.3.20.1": True, "10.3.20.2": False})
    await mcs.offer("west", name, {"10.4.20.1": True})
    found = await mcs.expect_everywhere(name, {"east", "west"})
    made = {about.partition("/")[2] for one in found.values() for about in one.written}
    await mcs.expect_export("east", name)
    await mcs.expect_export("west", name)
    marks = await mcs.marks()

    # Each agent relists and reconciles every Service.
    await asyncio.gather(*(agent.restart() for agent in mcs.agents.values()))

    await mcs.flush()
    for cluster in mcs.planes:
        calls = await mcs.calls_since(marks, cluster)
        assert any(call.verb == "list" and call.resource == "serviceimports" for call in calls)
        # A restart also retries the rejected writes of other tests' services.
        writes = await mcs.writes_since(marks, cluster)
        assert [call for call in writes if call.name in made or name in str(call.name)] == []


@pytest.mark.slow
@pytest.mark.covers("K13")
async def test_an_agent_restarted_twice_without_peers_deletes_no_import_object(
    mcs: MulticlusterMesh, name: str
) -> None:
    await mcs.offer("east", name, {"10.3.21.1": True})
    before = (await mcs.expect_everywhere(name, {"east"}))["west"].written
    marks = await mcs.marks()

    await asyncio.gather(*(mcs.agents[other].kill() for other in mcs.others("west")))
    for _ in range(2):
        # The agent becomes ready once its wait for peers has timed out.
        await mcs.agents["west"].restart(kill=True)
        own = f"{name}-own-{mcs.agents['west'].pid}"
        await mcs.offer("west", own, {"10.4.21.1": True})
        await mcs.expect_import("west", own, {"west"})
        await mcs.expect_export("west", own)

    deletes = [call for call in await mcs.calls_since(marks, "west") if call.verb == "delete"]
    assert deletes == []
    assert (await mcs.expect_import("west", name, {"east"})).written == before
    await mcs.start_all()
    await mcs.flush()
    assert (await mcs.expect_import("west", name, {"east"})).written == before


async def test_edited_or_deleted_import_objects_are_restored(
    mcs: MulticlusterMesh, name: str
) -> None:
    admin = mcs.planes["west"].admin
    await mcs.offer("east", name, {"10.3.22.1": True})
    wanted = (await mcs.expect_everywhere(name, {"east"}))["west"]
    derived, slice_name = (one["metadata"]["name"] for one in (wanted.derived, wanted.slices[0]))
    edits = (
        (f"{SLICES}/{slice_name}", {"endpoints": []}),
        (f"{SLICES}/{slice_name}", {"metadata": {"labels": None}}),
        (f"{SLICES}/{slice_name}", {"metadata": {"ownerReferences": None}}),
        (f"{services_in()}/{derived}", {"spec": {"selector": {"app": "theirs"}}}),
        (f"{services_in()}/{derived}", {"spec": {"ports": [{"name": "http", "port": 99}]}}),
        (f"{imports_in()}/{name}", {"spec": {"ports": [{"name": "x", "port": 9}]}}),
        (f"{imports_in()}/{name}/status", {"status": {"clusters": [{"cluster": "moon"}]}}),
    )
    for path, edit in edits:
        changed = await admin.patch(path, edit)
        one = await _restored(mcs, name, path, changed["metadata"]["resourceVersion"])
        assert consumer_view(one) == consumer_view(wanted)
    for path in (f"{SLICES}/{slice_name}", f"{services_in()}/{derived}", f"{imports_in()}/{name}"):
        uid = (await admin.get(path))["metadata"]["uid"]
        await admin.delete(path)
        one = await _restored(mcs, name, path, uid)
        assert consumer_view(one) == consumer_view(wanted)


async def _restored(mcs: MulticlusterMesh, name: str, path: str, mark: str) -> Imported:
    """Wait until the object has a UID and version other than ``mark``, and the import is ready."""
    collection, _, own = path.removesuffix("/status").rpartition("/")
    await mcs.planes["west"].admin.wait_for(
        collection,
        lambda found: any(
            mark not in (one["metadata"]["uid"], one["metadata"]["resourceVersion"])
            for one in found
        ),
        what=f"{path} is written again",
        query=by_name(own),
    )
    return await mcs.expect_import("west", name, {"east"})


@pytest.mark.slow
async def test_imports_return_after_the_crds_are_removed_and_reinstalled(
    mcs: MulticlusterMesh, name: str, crds: tuple[object, ...]
) -> None:
    west = mcs.planes["west"]
    await mcs.offer("east", name, {"10.3.23.1": True})
    before = await mcs.expect_everywhere(name, {"east"})
    await mcs.offer("west", withdrawn := f"{name}-west", {"10.3.23.2": True})
    await mcs.expect_everywhere(withdrawn, {"west"})

    await remove_crds(west)
    await mcs.expect_import("east", name, {"east"})
    await apply_crds(west, crds)

    again = await mcs.expect_import("west", name, {"east"})
    assert consumer_view(again) == consumer_view(before["west"])
    assert (
        again.service_import["metadata"]["uid"] != before["west"].service_import["metadata"]["uid"]
    )
    assert (await mcs.expect_import("east", name, {"east"})).written == before["east"].written
    # West's exports went with the CRDs. Their imports must not expire during a later test.
    await mcs.expect_nowhere(withdrawn)
