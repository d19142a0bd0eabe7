"""Objects restored from a backup neither empty a service nor stay as orphans."""

import asyncio
import shutil

import pytest
import yaml

from clusters.model import Endpoint, Port, ServiceKey
from clusters.names import SliceOwner
from clusters.slices.plan import full_plan
from testbed.objects import NAMESPACE, SERVICES, SLICES
from tests.e2e.multicluster import by_name, imports_in, managed_slices_of, of_service

from .cluster import EXPORTS

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.asyncio(loop_scope="session")]


def slice_of(cluster, name, address, belonging):
    endpoints = {cluster: [Endpoint(address, (Port(name="http", port=8080, protocol="TCP"),))]}
    key = ServiceKey(NAMESPACE, name)
    [change] = full_plan(key, endpoints, [], deletable=bool, belonging=belonging).changes
    return change.manifest


async def restore(cluster, backup, *, keep_owners, derived=True):
    """Recreate an import's objects with new UIDs and no status; return the import's new UID."""
    objects = [(SLICES, one) for one in backup.slices]
    objects += [(SERVICES, backup.derived), (imports_in(), backup.service_import)]
    kept = {"name", "labels", "annotations", *(["ownerReferences"] if keep_owners else [])}
    for path, one in objects:
        await cluster.api.delete(f"{path}/{one['metadata']['name']}")
        metadata = {field: value for field, value in one["metadata"].items() if field in kept}
        if path == SERVICES and not derived:
            continue
        created = await cluster.api.create(path, one | {"metadata": metadata, "status": None})
    return created["metadata"]["uid"]


async def serves(cluster, name, owner, address):
    """Wait until the import owns its objects and its clusterset IP leads to the address."""

    def adopted(found):
        owners = ([o["uid"] for o in one["metadata"].get("ownerReferences", [])] for one in found)
        return bool(found) and all(uids == [owner] for uids in owners)

    api, what = cluster.api, f"the restored import {name} owns its objects"
    await api.wait_for(SLICES, adopted, what=what, query=managed_slices_of(name))
    [derived] = await api.wait_for(SERVICES, adopted, what=what, query=of_service(name))
    await cluster.routes(derived["metadata"]["name"], address)
    await api.wait_for(
        imports_in(),
        lambda found: [one["spec"].get("ips") for one in found] == [derived["spec"]["clusterIPs"]],
        what=f"the import {name} has the derived Service's address",
        query=by_name(name),
    )


async def test_slices_of_an_unknown_cluster_can_be_drained_and_forgotten(
    shared_mesh, fjord, mesa, name
):
    await fjord.deploy(name, "10.20.0.1", affinity="none")
    await mesa.export("pay", "10.40.0.1")
    derived = (await shared_mesh.expect_import("fjord", "pay", {"mesa"})).derived["metadata"][
        "name"
    ]
    joined, imported = SliceOwner(proxied=name, is_global=True), SliceOwner(proxied=derived)
    await fjord.api.create(SLICES, slice_of("atoll", name, "10.60.0.1", joined))
    await fjord.api.create(SLICES, slice_of("atoll", "pay", "10.60.0.2", imported))
    await fjord.doctor("backup", "replicator drain atoll", "replicator forget atoll")
    await fjord.decide("drain", "atoll")
    await fjord.routes(name, "10.20.0.1", off=["10.60.0.1"])
    await fjord.routes(derived, "10.40.0.1", off=["10.60.0.2"])
    await fjord.decide("forget", "atoll", "--yes")
    await fjord.routes(name, "10.20.0.1")
    await fjord.routes(derived, "10.40.0.1")
    await fjord.doctor("fjord", without=["backup"])


@pytest.mark.parametrize("first", ["agent", "garbage-collector"])
async def test_restored_imports_are_repaired_and_unexported_ones_are_deleted(
    shared_mesh, fjord, mesa, name, first
):
    """With the agent first, mesa is down too, so the backup is all that fjord knows."""
    cases = {
        f"{name}-stale": {"keep_owners": True},
        f"{name}-ownerless": {"keep_owners": False},
        f"{name}-partial": {"keep_owners": False, "derived": False},
    }
    unexported, backups = f"{name}-gone", {}
    for one in (*cases, unexported):
        await mesa.export(one, "10.40.0.1")
        await shared_mesh.expect("fjord", one, {"10.40.0.1": True}, source="mesa")
        backups[one] = await shared_mesh.expect_import("fjord", one, {"mesa"})
    collector = fjord.plane.controller_manager
    await asyncio.gather(fjord.agent.kill(), collector.kill())
    try:
        shutil.rmtree(fjord.config.parent / yaml.safe_load(fjord.config.read_text())["state"])
        await mesa.api.delete(f"{EXPORTS}/{unexported}")
        await restore(fjord, backups[unexported], keep_owners=False)
        owners = {one: await restore(fjord, backups[one], **cases[one]) for one in cases}
        if first == "agent":
            await mesa.agent.stop()
        else:
            await collector.start()
            await fjord.routes(backups[f"{name}-stale"].derived["metadata"]["name"])
        fjord.agent.launch()  # Repairs must not wait for readiness, which waits for mesa.
        for one, owner in owners.items():
            await serves(fjord, one, owner, "10.40.0.1")
        await shared_mesh.start_all()
        await fjord.agent.wait_ready()
        await shared_mesh.expect_none("fjord", unexported, seconds=60)
    finally:
        if not collector.running:
            await collector.start()
    for one, owner in owners.items():
        await serves(fjord, one, owner, "10.40.0.1")


async def test_imports_restored_into_another_namespace_are_deleted(shared_mesh, fjord, mesa, name):
    await mesa.export(name, "10.40.0.1")
    await shared_mesh.expect("fjord", name, {"10.40.0.1": True}, source="mesa")
    backup, copy = await shared_mesh.expect_import("fjord", name, {"mesa"}), f"copy-{name}"[:63]
    await fjord.plane.create_namespace(copy)
    objects = [(SERVICES, backup.derived), (imports_in(), backup.service_import)]
    objects += [(SLICES, one) for one in backup.slices]
    paths = []
    for path, one in objects:
        metadata = {
            field: one["metadata"].get(field) for field in ("name", "labels", "annotations")
        }
        restored = one | {"metadata": metadata, "status": None}
        if path == SERVICES:
            restored["spec"] = {k: v for k, v in one["spec"].items() if "clusterIP" not in k}
        paths.append(path.replace(f"/{NAMESPACE}/", f"/{copy}/"))
        await fjord.api.create(paths[-1], restored)
    for path in paths:
        await fjord.api.wait_for(path, lambda found: not found, what=f"{path} is empty")
