"""Writes against the in-memory API server (rules M5, M7, M11)."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import pytest

from clusters.errors import (
    ClusterUnavailableError,
    NamespaceUnavailableError,
    WriteError,
)
from clusters.kubernetes import KubernetesSettings
from clusters.kubernetes.api_errors import ApiBusyError
from clusters.model import ChangeOp, Endpoint, Port, ServiceKey, SliceChange
from clusters.slices.plan import plan
from tests.integration.kubernetes_bed import CART, Bed, PlainConnection, bed_of
from tests.integration.memory_api import MemoryApi
from tests.integration.scripted_api import eventually

HTTP = (Port("http", 8080),)
PAY = ServiceKey("shop", "pay")


def planned(bed: Bed, *addresses: str, key: ServiceKey = PAY) -> Sequence[SliceChange]:
    """Writes that give ``key`` these endpoints of mesa."""
    view = {"mesa": [Endpoint(one, HTTP) for one in addresses]} if addresses else {}
    return plan(key, view, bed.cluster.owned(key), deletable=lambda _: True)


async def write(bed: Bed, *addresses: str, key: ServiceKey = PAY) -> int:
    changes = planned(bed, *addresses, key=key)
    for change in changes:
        await bed.cluster.apply(change)
    return len(changes)


async def test_a_write_updates_the_cache_at_once_and_is_not_repeated() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        assert await write(bed, "10.9.0.1") == 1
        assert bed.owned == [PAY]
        assert planned(bed, "10.9.0.1") == []
        for number in range(2, 12):
            assert await write(bed, "10.9.0.1", f"10.9.0.{number}") == 1
            assert await write(bed, "10.9.0.1", f"10.9.0.{number}") == 0
        assert await write(bed) == 1
        assert bed.cluster.owned(PAY) == ()
        assert bed.cluster.owned_services() == frozenset()
        assert [method for method, _ in bed.memory.writes] == ["POST", *["PUT"] * 10, "DELETE"]
        assert bed.local == []


async def test_delayed_watch_events_never_roll_back_a_write_response() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        await write(bed, "10.9.0.1")
        for number in range(30):
            await write(bed, f"10.9.1.{number + 1}")
            for _ in range(number):
                await asyncio.sleep(0)
            assert planned(bed, f"10.9.1.{number + 1}") == []
        assert len(bed.memory.writes) == 31


async def test_external_edits_and_deletions_of_our_slices_are_noticed() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        await write(bed, "10.9.0.1")
        await bed.api.time_passes(1)
        bed.owned.clear()
        (ours,) = bed.cluster.owned(PAY)
        name = ours["metadata"]["name"]

        bed.memory.put("endpointslices", {**ours, "endpoints": [{"addresses": ["10.9.9.9"]}]})
        await eventually(lambda: bed.owned == [PAY])
        assert await write(bed, "10.9.0.1") == 1

        bed.memory.remove("endpointslices", "shop", name)
        await eventually(lambda: not bed.cluster.owned(PAY))
        assert await write(bed, "10.9.0.1") == 1


async def test_creating_an_object_that_we_already_own_adopts_it() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        (create,) = planned(bed, "10.9.0.1")
        await bed.cluster.apply(create)
        await bed.cluster.apply(create)
        assert len(bed.cluster.owned(PAY)) == 1


async def test_our_object_is_recognized_by_uid_after_its_labels_are_removed() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        (create,) = planned(bed, "10.9.0.1")
        await bed.cluster.apply(create)
        (ours,) = bed.cluster.owned(PAY)
        bare = {**ours, "metadata": {**ours["metadata"], "labels": {}, "annotations": {}}}
        bed.memory.put("endpointslices", bare)
        await bed.api.time_passes(1)

        await bed.cluster.apply(create)
        assert await write(bed, "10.9.0.1") == 1


async def test_a_foreign_object_with_our_name_is_not_overwritten() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        (create,) = planned(bed, "10.9.0.1")
        stranger = {"metadata": {"name": create.name, "namespace": "shop"}, "endpoints": []}
        bed.memory.put("endpointslices", stranger)

        for _ in range(KubernetesSettings().conflict_reads + 2):
            with pytest.raises(WriteError) as raised:
                await bed.cluster.apply(create)
            assert raised.value.code == "name_taken"
            assert not raised.value.retryable
        assert bed.memory.writes == []


async def test_a_conflict_rereads_the_object_so_that_the_next_write_succeeds() -> None:
    async with bed_of("endpointslices") as bed:
        await bed.listed("100")
        await bed.watched("100")
        await eventually(lambda: bed.cluster.health().synced)
        await write(bed, "10.9.0.1")
        (ours,) = bed.cluster.owned(PAY)
        bed.memory.put("endpointslices", {**ours, "endpoints": []})
        (update,) = planned(bed, "10.9.0.2")

        with pytest.raises(WriteError) as raised:
            await bed.cluster.apply(update)
        assert raised.value.code == "conflict"
        assert raised.value.retryable
        assert await write(bed, "10.9.0.2") == 1


async def test_repeated_conflicts_cause_at_most_five_rereads() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        await write(bed, "10.9.0.1")
        (update,) = planned(bed, "10.9.0.2")
        bed.memory.refuse_writes = [(409, "Conflict", {})] * 8
        for _ in range(8):
            with pytest.raises(WriteError):
                await bed.cluster.apply(update)
        gets = [one for one in bed.api.log if one.method == "GET" and update.name in one.path]
        assert len(gets) == 5


async def test_an_update_of_a_deleted_object_is_replanned_as_a_create() -> None:
    async with bed_of("endpointslices") as bed:
        await bed.listed("100")
        await bed.watched("100")
        await eventually(lambda: bed.cluster.health().synced)
        await write(bed, "10.9.0.1")
        (update,) = planned(bed, "10.9.0.2")
        bed.memory.remove("endpointslices", "shop", update.name)

        with pytest.raises(WriteError):
            await bed.cluster.apply(update)
        (create,) = planned(bed, "10.9.0.2")
        assert create.op is ChangeOp.CREATE


async def test_deleting_a_missing_or_recreated_object_is_a_no_op() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        await write(bed, "10.9.0.1")
        (delete,) = planned(bed)
        await bed.cluster.apply(delete)
        await bed.cluster.apply(delete)

        await write(bed, "10.9.0.1")
        await bed.cluster.apply(delete)
        assert len(bed.memory.objects["endpointslices"]) == 1
        assert len(bed.cluster.owned(PAY)) == 1


async def test_a_delete_without_a_uid_succeeds() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        await write(bed, "10.9.0.1")
        (delete,) = planned(bed)
        bare = {"namespace": "shop", "name": delete.name}
        manifest = {"kind": "EndpointSlice", "metadata": bare}
        await bed.cluster.apply(SliceChange(ChangeOp.DELETE, manifest))
        assert bed.memory.objects["endpointslices"] == {}


@pytest.mark.covers("C69")
async def test_a_write_to_a_missing_namespace_sends_no_request_until_it_exists() -> None:
    late = ServiceKey("late", "pay")
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        with pytest.raises(NamespaceUnavailableError) as raised:
            await write(bed, "10.9.0.1", key=late)
        assert raised.value.code == "no_namespace"
        assert all(one.method == "GET" for one in bed.api.log)
        await bed.api.time_passes(60)
        assert "late" not in bed.usable

        bed.memory.put("namespaces", {"metadata": {"name": "late"}})
        await eventually(lambda: "late" in bed.usable)
        assert await write(bed, "10.9.0.1", key=late) == 1


@pytest.mark.covers("C69")
async def test_writes_to_a_terminating_namespace_wait_until_it_is_recreated() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        bed.memory.put("namespaces", {"metadata": {"name": "late"}})
        late = ServiceKey("late", "pay")
        await bed.api.time_passes(1)
        await write(bed, "10.9.0.1", key=late)
        bed.owned.clear()
        ending = {"metadata": {"name": "late"}, "status": {"phase": "Terminating"}}
        bed.memory.put("namespaces", ending)
        await eventually(lambda: bed.owned == [late])
        (ours,) = bed.cluster.owned(late)
        with pytest.raises(NamespaceUnavailableError):
            await bed.cluster.apply(SliceChange(ChangeOp.CREATE, ours))
        bed.memory.remove("endpointslices", "late", ours["metadata"]["name"])
        bed.memory.remove("namespaces", "", "late")
        await bed.api.time_passes(1)
        bed.usable.clear()

        bed.memory.put("namespaces", {"metadata": {"name": "late"}})
        await eventually(lambda: bed.usable == ["late"])
        assert await write(bed, "10.9.0.1", key=late) == 1


async def test_namespace_terminating_is_retryable_until_the_watch_confirms_it() -> None:
    async with bed_of("namespaces") as bed:
        exchange = await bed.api.next()
        shop = {"metadata": {"name": "shop", "uid": "n1", "resourceVersion": "5"}}
        exchange.answer({"metadata": {"resourceVersion": "9"}, "items": [shop]})
        stream = await bed.watched("9")
        await bed.cluster.wait_synced()
        bed.memory.put(
            "namespaces", {"metadata": {"name": "shop"}, "status": {"phase": "Terminating"}}
        )
        with pytest.raises(WriteError) as raised:
            await write(bed, "10.9.0.1")
        assert raised.value.retryable
        assert raised.value.code == "namespace_terminating"
        shop["status"] = {"phase": "Terminating"}
        shop["metadata"]["resourceVersion"] = "10"
        await stream.send({"type": "MODIFIED", "object": {"kind": "Namespace", **shop}})
        await bed.api.time_passes(1)
        with pytest.raises(NamespaceUnavailableError):
            await write(bed, "10.9.0.1")


async def test_a_missing_namespace_is_retryable_if_namespaces_cannot_be_watched() -> None:
    memory = MemoryApi(not_served=frozenset({"namespaces"}))
    async with bed_of(memory=memory) as bed:
        await eventually(lambda: bed.resource("endpointslices").synced)
        with pytest.raises(WriteError) as raised:
            await write(bed, "10.9.0.1", key=ServiceKey("nowhere", "pay"))
        assert raised.value.retryable
        assert raised.value.code == "no_namespace"


async def test_a_422_is_not_retryable_and_does_not_block_other_writes() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        bed.memory.refuse_writes = [(422, "Invalid", {})]
        with pytest.raises(WriteError) as raised:
            await write(bed, "10.9.0.1")
        assert not raised.value.retryable
        assert await write(bed, "10.9.0.1", key=CART) == 1


async def test_a_throttled_write_reports_retry_after() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        bed.memory.refuse_writes = [(429, "TooManyRequests", {"retryAfterSeconds": 7})]
        with pytest.raises(ApiBusyError) as raised:
            await write(bed, "10.9.0.1")
        assert raised.value.retry_after == 7


async def test_a_write_without_a_response_times_out_and_can_be_repeated() -> None:
    async with bed_of(run=False) as bed:
        bed.memory.refuse_writes = []
        answerer = bed.api.answerer
        bed.api.answerer = None
        task = asyncio.create_task(bed.cluster.apply(planned(bed, "10.9.0.1")[0]))
        await bed.api.next()
        await bed.api.time_passes(36)
        with pytest.raises(ClusterUnavailableError):
            await task
        bed.api.answerer = answerer
        await bed.cluster.apply(planned(bed, "10.9.0.1")[0])
        assert len(bed.memory.writes) == 1


async def test_a_closed_session_fails_one_write_and_is_replaced() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        await write(bed, "10.9.0.1")
        change = planned(bed, "10.9.0.2")[0]
        connection = bed.connection
        connection.surprise = RuntimeError("Session is closed")
        with pytest.raises(ClusterUnavailableError):
            await bed.cluster.apply(change)
        await bed.cluster.apply(change)


async def test_a_forbidden_write_names_the_missing_rbac_verb() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        bed.memory.refuse_writes = [(403, "Forbidden", {})]
        with pytest.raises(WriteError) as raised:
            await write(bed, "10.9.0.1")
        assert "the verb create on endpointslices" in raised.value.cure


async def test_a_failed_read_after_already_exists_is_reported() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        (create,) = planned(bed, "10.9.0.1")
        bed.memory.refuse_writes = [(409, "AlreadyExists", {})]
        with pytest.raises(WriteError) as raised:
            await bed.cluster.apply(create)
        assert raised.value.code == "conflict"
        bed.memory.refuse_writes = [(409, "AlreadyExists", {})]
        bed.memory.refuse_reads = [(403, "Forbidden")]
        with pytest.raises(WriteError) as raised:
            await bed.cluster.apply(create)
        assert raised.value.code == "api_forbidden"


async def test_the_cluster_uid_is_read_once_from_kube_system() -> None:
    async with bed_of(run=False) as bed:
        uid = bed.memory.objects["namespaces"]["", "kube-system"]["metadata"]["uid"]
        assert await bed.cluster.uid() == uid
        assert await bed.cluster.uid() == uid
        assert len(bed.api.log) == 1


async def test_the_cluster_uid_needs_no_request_once_namespaces_are_synced() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        before = len(bed.api.log)
        assert await bed.cluster.uid()
        assert len(bed.api.log) == before


@pytest.mark.parametrize(
    ("status", "code", "cure"),
    [
        (401, "api_unauthorized", "renew the token"),
        (403, "api_forbidden", "grant the agent the verb get on namespaces"),
        (404, "api_not_found", "point the kubeconfig at a Kubernetes API server"),
    ],
)
async def test_a_rejected_uid_read_reports_its_code_and_fix(
    status: int, code: str, cure: str
) -> None:
    async with bed_of(run=False) as bed:
        bed.api.answerer = lambda exchange: exchange.refuse(status) or True
        with pytest.raises(ClusterUnavailableError, match=cure) as raised:
            await bed.cluster.uid()
        assert raised.value.code == code


@pytest.mark.parametrize("answer", ["forbidden", "dropped", "nonsense", "empty"])
async def test_a_failed_or_invalid_uid_response_raises_unavailable(answer: str) -> None:
    async with bed_of(run=False) as bed:
        bed.api.answerer = None
        task = asyncio.create_task(bed.cluster.uid())
        exchange = await bed.api.next()
        if answer == "forbidden":
            exchange.refuse(403, "Forbidden")
        elif answer == "dropped":
            exchange.drop()
            (await bed.api.next()).drop()  # aiohttp retries once by itself
        else:
            exchange.answer_bytes(b"<html>" if answer == "nonsense" else b"{}")
        with pytest.raises(ClusterUnavailableError):
            await task


async def test_every_request_carries_the_bearer_token() -> None:
    connection = PlainConnection("only")
    async with bed_of(connection=connection) as bed:
        await bed.cluster.wait_synced()
        assert {one.token for one in bed.api.log} == {"Bearer only"}


@pytest.mark.parametrize("body", [b"[]", b"{}", b"<html>", b'{"metadata": {"name": "other"}}'])
async def test_a_write_response_that_is_not_the_object_raises_unavailable(body: bytes) -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        await bed.api.time_passes(1)
        (create,) = planned(bed, "10.9.0.1")
        answerer, bed.api.answerer = bed.api.answerer, None
        task = asyncio.create_task(bed.cluster.apply(create))
        (await bed.api.next()).answer_bytes(body, 201)
        with pytest.raises(ClusterUnavailableError):
            await task
        bed.api.answerer = answerer
        await bed.cluster.apply(create)
        assert await write(bed, "10.9.0.1") == 0


async def test_managed_fields_are_not_cached() -> None:
    async with bed_of() as bed:
        await bed.cluster.wait_synced()
        await write(bed, "10.9.0.1")
        (ours,) = bed.cluster.owned(PAY)
        ours = {**ours, "metadata": {**ours["metadata"], "managedFields": [{"manager": "x"}]}}
        bed.memory.put("endpointslices", {**ours, "endpoints": []})
        await eventually(lambda: not bed.cluster.owned(PAY)[0]["endpoints"])
        assert "managedFields" not in bed.cluster.owned(PAY)[0]["metadata"]
        assert await write(bed, "10.9.0.1") == 1
