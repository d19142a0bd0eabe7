"""Writes against the in-memory API server (rules M5, M7, M11)."""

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
from tests.support.backend_harness import CART, BackendHarness, PlainConnection, running_backend
from tests.support.memory_api import MemoryApi
from tests.support.scripted_api import eventually
from tests.support.slice_writes import plan

HTTP = (Port("http", 8080),)
PAY = ServiceKey("shop", "pay")


def planned(
    backend: BackendHarness, *addresses: str, key: ServiceKey = PAY
) -> Sequence[SliceChange]:
    """Writes that give ``key`` these endpoints of mesa."""
    view = {"mesa": [Endpoint(one, HTTP) for one in addresses]} if addresses else {}
    return plan(key, view, backend.cluster.owned(key), deletable=lambda _: True)


async def write(backend: BackendHarness, *addresses: str, key: ServiceKey = PAY) -> int:
    changes = planned(backend, *addresses, key=key)
    for change in changes:
        await backend.cluster.apply(change)
    return len(changes)


async def test_a_write_updates_the_cache_at_once_and_is_not_repeated() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        assert await write(backend, "10.9.0.1") == 1
        assert backend.owned == [PAY]
        assert planned(backend, "10.9.0.1") == []
        for number in range(2, 12):
            assert await write(backend, "10.9.0.1", f"10.9.0.{number}") == 1
            assert await write(backend, "10.9.0.1", f"10.9.0.{number}") == 0
        assert await write(backend) == 1
        assert backend.cluster.owned(PAY) == ()
        assert backend.cluster.owned_services() == frozenset()
        assert [method for method, _ in backend.memory.writes] == ["POST", *["PUT"] * 10, "DELETE"]
        assert backend.local == []


async def test_delayed_watch_events_never_roll_back_a_write_response() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        await write(backend, "10.9.0.1")
        for number in range(30):
            await write(backend, f"10.9.1.{number + 1}")
            for _ in range(number):
                await asyncio.sleep(0)
            assert planned(backend, f"10.9.1.{number + 1}") == []
        assert len(backend.memory.writes) == 31


async def test_external_edits_and_deletions_of_our_slices_are_noticed() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        await write(backend, "10.9.0.1")
        await backend.api.time_passes(1)
        backend.owned.clear()
        (ours,) = backend.cluster.owned(PAY)
        name = ours["metadata"]["name"]

        backend.memory.put("endpointslices", {**ours, "endpoints": [{"addresses": ["10.9.9.9"]}]})
        await eventually(lambda: backend.owned == [PAY])
        assert await write(backend, "10.9.0.1") == 1

        backend.memory.remove("endpointslices", "shop", name)
        await eventually(lambda: not backend.cluster.owned(PAY))
        assert await write(backend, "10.9.0.1") == 1


async def test_creating_an_object_that_we_already_own_adopts_it() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        (create,) = planned(backend, "10.9.0.1")
        await backend.cluster.apply(create)
        await backend.cluster.apply(create)
        assert len(backend.cluster.owned(PAY)) == 1


async def test_our_object_is_recognized_by_uid_after_its_labels_are_removed() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        (create,) = planned(backend, "10.9.0.1")
        await backend.cluster.apply(create)
        (ours,) = backend.cluster.owned(PAY)
        bare = {**ours, "metadata": {**ours["metadata"], "labels": {}, "annotations": {}}}
        backend.memory.put("endpointslices", bare)
        await backend.api.time_passes(1)

        await backend.cluster.apply(create)
        assert await write(backend, "10.9.0.1") == 1


async def test_a_foreign_object_with_our_name_is_not_overwritten() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        (create,) = planned(backend, "10.9.0.1")
        stranger = {"metadata": {"name": create.name, "namespace": "shop"}, "endpoints": []}
        backend.memory.put("endpointslices", stranger)

        for _ in range(KubernetesSettings().conflict_reads + 2):
            with pytest.raises(WriteError) as raised:
                await backend.cluster.apply(create)
            assert raised.value.code == "name_taken"
            assert not raised.value.retryable
        assert backend.memory.writes == []


async def test_a_conflict_rereads_the_object_so_that_the_next_write_succeeds() -> None:
    async with running_backend("endpointslices") as backend:
        await backend.listed("100")
        await backend.watched("100")
        await eventually(lambda: backend.cluster.health().synced)
        await write(backend, "10.9.0.1")
        (ours,) = backend.cluster.owned(PAY)
        backend.memory.put("endpointslices", {**ours, "endpoints": []})
        (update,) = planned(backend, "10.9.0.2")

        with pytest.raises(WriteError) as raised:
            await backend.cluster.apply(update)
        assert raised.value.code == "conflict"
        assert raised.value.retryable
        assert await write(backend, "10.9.0.2") == 1


async def test_repeated_conflicts_cause_at_most_five_rereads() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        await write(backend, "10.9.0.1")
        (update,) = planned(backend, "10.9.0.2")
        backend.memory.refuse_writes = [(409, "Conflict", {})] * 8
        for _ in range(8):
            with pytest.raises(WriteError):
                await backend.cluster.apply(update)
        gets = [one for one in backend.api.log if one.method == "GET" and update.name in one.path]
        assert len(gets) == 5


async def test_an_update_of_a_deleted_object_is_replanned_as_a_create() -> None:
    async with running_backend("endpointslices") as backend:
        await backend.listed("100")
        await backend.watched("100")
        await eventually(lambda: backend.cluster.health().synced)
        await write(backend, "10.9.0.1")
        (update,) = planned(backend, "10.9.0.2")
        backend.memory.remove("endpointslices", "shop", update.name)

        with pytest.raises(WriteError):
            await backend.cluster.apply(update)
        (create,) = planned(backend, "10.9.0.2")
        assert create.op is ChangeOp.CREATE


async def test_deleting_a_missing_or_recreated_object_is_a_no_op() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        await write(backend, "10.9.0.1")
        (delete,) = planned(backend)
        await backend.cluster.apply(delete)
        await backend.cluster.apply(delete)

        await write(backend, "10.9.0.1")
        await backend.cluster.apply(delete)
        assert len(backend.memory.objects("endpointslices")) == 1
        assert len(backend.cluster.owned(PAY)) == 1


async def test_a_delete_without_a_uid_succeeds() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        await write(backend, "10.9.0.1")
        (delete,) = planned(backend)
        bare = {"namespace": "shop", "name": delete.name}
        manifest = {"kind": "EndpointSlice", "metadata": bare}
        await backend.cluster.apply(SliceChange(ChangeOp.DELETE, manifest))
        assert backend.memory.objects("endpointslices") == {}


@pytest.mark.covers("EC69")
async def test_a_write_to_a_missing_namespace_sends_no_request_until_it_exists() -> None:
    late = ServiceKey("late", "pay")
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        with pytest.raises(NamespaceUnavailableError) as raised:
            await write(backend, "10.9.0.1", key=late)
        assert raised.value.code == "no_namespace"
        assert all(one.method == "GET" for one in backend.api.log)
        await backend.api.time_passes(60)
        assert "late" not in backend.usable

        backend.memory.put("namespaces", {"metadata": {"name": "late"}})
        await eventually(lambda: "late" in backend.usable)
        assert await write(backend, "10.9.0.1", key=late) == 1


@pytest.mark.covers("EC69")
async def test_writes_to_a_terminating_namespace_wait_until_it_is_recreated() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        backend.memory.put("namespaces", {"metadata": {"name": "late"}})
        late = ServiceKey("late", "pay")
        await backend.api.time_passes(1)
        await write(backend, "10.9.0.1", key=late)
        backend.owned.clear()
        ending = {"metadata": {"name": "late"}, "status": {"phase": "Terminating"}}
        backend.memory.put("namespaces", ending)
        await eventually(lambda: backend.owned == [late])
        (ours,) = backend.cluster.owned(late)
        with pytest.raises(NamespaceUnavailableError):
            await backend.cluster.apply(SliceChange(ChangeOp.CREATE, ours))
        backend.memory.remove("endpointslices", "late", ours["metadata"]["name"])
        backend.memory.remove("namespaces", "", "late")
        await backend.api.time_passes(1)
        backend.usable.clear()

        backend.memory.put("namespaces", {"metadata": {"name": "late"}})
        await eventually(lambda: backend.usable == ["late"])
        assert await write(backend, "10.9.0.1", key=late) == 1


async def test_a_namespace_terminating_error_is_retryable_until_the_watch_confirms_it() -> None:
    async with running_backend("namespaces") as backend:
        exchange = await backend.api.next()
        shop = {"metadata": {"name": "shop", "uid": "n1", "resourceVersion": "5"}}
        exchange.answer({"metadata": {"resourceVersion": "9"}, "items": [shop]})
        stream = await backend.watched("9")
        await backend.cluster.wait_synced()
        backend.memory.put(
            "namespaces", {"metadata": {"name": "shop"}, "status": {"phase": "Terminating"}}
        )
        with pytest.raises(WriteError) as raised:
            await write(backend, "10.9.0.1")
        assert raised.value.retryable
        assert raised.value.code == "namespace_terminating"
        shop["status"] = {"phase": "Terminating"}
        shop["metadata"]["resourceVersion"] = "10"
        await stream.send({"type": "MODIFIED", "object": {"kind": "Namespace", **shop}})
        await backend.api.time_passes(1)
        with pytest.raises(NamespaceUnavailableError):
            await write(backend, "10.9.0.1")


async def test_a_missing_namespace_is_retryable_if_namespaces_cannot_be_watched() -> None:
    memory = MemoryApi(not_served=frozenset({"namespaces"}))
    async with running_backend(memory=memory) as backend:
        await eventually(lambda: backend.resource("endpointslices").synced)
        with pytest.raises(WriteError) as raised:
            await write(backend, "10.9.0.1", key=ServiceKey("nowhere", "pay"))
        assert raised.value.retryable
        assert raised.value.code == "no_namespace"


async def test_a_422_is_not_retryable_and_does_not_block_other_writes() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        backend.memory.refuse_writes = [(422, "Invalid", {})]
        with pytest.raises(WriteError) as raised:
            await write(backend, "10.9.0.1")
        assert not raised.value.retryable
        assert await write(backend, "10.9.0.1", key=CART) == 1


@pytest.mark.covers("P42")
async def test_a_throttled_write_reports_retry_after() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        backend.memory.refuse_writes = [(429, "TooManyRequests", {"retryAfterSeconds": 7})]
        with pytest.raises(ApiBusyError) as raised:
            await write(backend, "10.9.0.1")
        assert raised.value.retry_after == 7


async def test_a_write_without_a_response_times_out_and_can_be_repeated() -> None:
    async with running_backend(run=False) as backend:
        backend.memory.refuse_writes = []
        answerer = backend.api.answerer
        backend.api.answerer = None
        task = asyncio.create_task(backend.cluster.apply(planned(backend, "10.9.0.1")[0]))
        await backend.api.next()
        await backend.api.time_passes(36)
        with pytest.raises(ClusterUnavailableError):
            await task
        backend.api.answerer = answerer
        await backend.cluster.apply(planned(backend, "10.9.0.1")[0])
        assert len(backend.memory.writes) == 1


async def test_a_closed_session_fails_one_write_and_is_replaced() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        await write(backend, "10.9.0.1")
        change = planned(backend, "10.9.0.2")[0]
        connection = backend.connection
        connection.surprise = RuntimeError("Session is closed")
        with pytest.raises(ClusterUnavailableError):
            await backend.cluster.apply(change)
        await backend.cluster.apply(change)


async def test_a_forbidden_write_names_the_missing_rbac_verb() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        backend.memory.refuse_writes = [(403, "Forbidden", {})]
        with pytest.raises(WriteError) as raised:
            await write(backend, "10.9.0.1")
        assert "the verb create on endpointslices" in raised.value.cure


async def test_a_failed_read_after_a_409_already_exists_raises_a_write_error() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        (create,) = planned(backend, "10.9.0.1")
        backend.memory.refuse_writes = [(409, "AlreadyExists", {})]
        with pytest.raises(WriteError) as raised:
            await backend.cluster.apply(create)
        assert raised.value.code == "conflict"
        backend.memory.refuse_writes = [(409, "AlreadyExists", {})]
        backend.memory.refuse_reads = [(403, "Forbidden")]
        with pytest.raises(WriteError) as raised:
            await backend.cluster.apply(create)
        assert raised.value.code == "api_forbidden"


@pytest.mark.parametrize("reason", ["", "NotFound"], ids=["until 1.37", "from 1.38"])
async def test_a_404_for_an_unserved_api_version_leaves_the_object_cached(reason) -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        await write(backend, "10.9.0.1")
        await backend.api.time_passes(1)
        backend.memory.refuse_writes = [(404, reason, {})]
        backend.memory.refuse_reads = [(404, reason)]
        with pytest.raises(WriteError) as raised:
            await write(backend, "10.9.0.2")
        assert raised.value.retryable
        assert not planned(backend, "10.9.0.1")


async def test_the_cluster_uid_is_read_once_from_kube_system() -> None:
    async with running_backend(run=False) as backend:
        uid = backend.memory.objects("namespaces")["", "kube-system"]["metadata"]["uid"]
        assert await backend.cluster.uid() == uid
        assert await backend.cluster.uid() == uid
        assert len(backend.api.log) == 1


async def test_the_cluster_uid_needs_no_request_once_namespaces_are_synced() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        before = len(backend.api.log)
        assert await backend.cluster.uid()
        assert len(backend.api.log) == before


@pytest.mark.parametrize(
    ("status", "code", "cure"),
    [
        (401, "api_unauthorized", "renew the token"),
        (403, "api_forbidden", "grant the agent the verb get on namespaces"),
        (404, "api_not_found", "point the kubeconfig at a Kubernetes API server"),
    ],
)
async def test_a_rejected_read_of_the_cluster_uid_raises_an_error_with_a_code_and_a_fix(
    status: int, code: str, cure: str
) -> None:
    async with running_backend(run=False) as backend:
        backend.api.answerer = lambda exchange: exchange.refuse(status) or True
        with pytest.raises(ClusterUnavailableError, match=cure) as raised:
            await backend.cluster.uid()
        assert raised.value.code == code


@pytest.mark.parametrize("answer", ["forbidden", "dropped", "nonsense", "empty"])
async def test_a_failed_or_invalid_uid_response_raises_unavailable(answer: str) -> None:
    async with running_backend(run=False) as backend:
        backend.api.answerer = None
        task = asyncio.create_task(backend.cluster.uid())
        exchange = await backend.api.next()
        if answer == "forbidden":
            exchange.refuse(403, "Forbidden")
        elif answer == "dropped":
            exchange.drop()
            (await backend.api.next()).drop()  # aiohttp retries once by itself
        else:
            exchange.answer_bytes(b"<html>" if answer == "nonsense" else b"{}")
        with pytest.raises(ClusterUnavailableError):
            await task


async def test_every_request_carries_the_bearer_token() -> None:
    connection = PlainConnection("only")
    async with running_backend(connection=connection) as backend:
        await backend.cluster.wait_synced()
        assert {one.token for one in backend.api.log} == {"Bearer only"}


@pytest.mark.parametrize("body", [b"[]", b"{}", b"<html>", b'{"metadata": {"name": "other"}}'])
async def test_a_write_response_that_is_not_the_object_raises_unavailable(body: bytes) -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        await backend.api.time_passes(1)
        (create,) = planned(backend, "10.9.0.1")
        answerer, backend.api.answerer = backend.api.answerer, None
        task = asyncio.create_task(backend.cluster.apply(create))
        (await backend.api.next()).answer_bytes(body, 201)
        with pytest.raises(ClusterUnavailableError):
            await task
        backend.api.answerer = answerer
        await backend.cluster.apply(create)
        assert await write(backend, "10.9.0.1") == 0


async def test_managed_fields_are_not_cached() -> None:
    async with running_backend() as backend:
        await backend.cluster.wait_synced()
        await write(backend, "10.9.0.1")
        (ours,) = backend.cluster.owned(PAY)
        ours = {**ours, "metadata": {**ours["metadata"], "managedFields": [{"manager": "x"}]}}
        backend.memory.put("endpointslices", {**ours, "endpoints": []})
        await eventually(lambda: not backend.cluster.owned(PAY)[0]["endpoints"])
        assert "managedFields" not in backend.cluster.owned(PAY)[0]["metadata"]
        assert await write(backend, "10.9.0.1") == 1
