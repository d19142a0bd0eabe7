"""The contract of the directory, simulated and Kubernetes clusters."""

import asyncio
import copy
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from types import CoroutineType
from typing import Any, Protocol

import pytest

from clusters.base import Cluster
from clusters.errors import WriteError
from clusters.model import ChangeOp, Endpoint, LocalService, Port, ServiceKey, SliceChange
from clusters.names import LABEL_MANAGED_BY, LABEL_SERVICE, LABEL_SOURCE_CLUSTER
from tests.contract.directory_harness import directory
from tests.contract.kubernetes_harness import kubernetes
from tests.contract.simulated_harness import simulated
from tests.support.scripted_api import eventually
from tests.support.slice_writes import plan

CART = ServiceKey("shop", "cart")
LEDGER = ServiceKey("shop", "ledger")
HTTP = (Port("http", 8080),)


class Harness(Protocol):
    """A running cluster that tests can change as a user would."""

    @property
    def cluster(self) -> Cluster: ...
    @property
    def local_keys(self) -> list[ServiceKey]: ...
    @property
    def owned_keys(self) -> list[ServiceKey]: ...
    async def put(self, manifest: dict[str, Any]) -> None: ...
    async def remove(self, kind: str, namespace: str, name: str) -> None: ...
    async def stored(self, kind: str = "EndpointSlice") -> list[dict[str, Any]]: ...
    async def until(self, condition: Callable[[], object]) -> None: ...


Make = Callable[[], AbstractAsyncContextManager[Harness]]


@pytest.fixture(params=[directory, simulated, kubernetes])
def make(request: pytest.FixtureRequest) -> Make:
    made: Make = request.param
    return made


@pytest.fixture
async def harness(make: Make) -> AsyncIterator[Harness]:
    async with make() as harness:
        yield harness


def users_slice(*addresses: str, name: str = "cart-aa1", service: str = "cart") -> dict[str, Any]:
    """Return a slice as a user or another controller would create it."""
    labels = {"kubernetes.io/service-name": service}
    return {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": name, "namespace": "shop", "labels": labels},
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
        "endpoints": [{"addresses": [one], "conditions": {"ready": True}} for one in addresses],
    }


def planned(harness: Harness, *addresses: str, key: ServiceKey = CART) -> list[SliceChange]:
    """Plan the writes that give the service exactly these endpoints from cluster mesa."""
    remote = {"mesa": [Endpoint(address, HTTP) for address in addresses]} if addresses else {}
    observed = harness.cluster.owned(key)
    return plan(key, remote, observed, deletable=lambda _: True)


async def write(harness: Harness, *addresses: str, key: ServiceKey = CART) -> list[SliceChange]:
    """Apply the planned writes, and wait until they are observed and announced."""
    harness.owned_keys.clear()
    changes = planned(harness, *addresses, key=key)
    for change in changes:
        await harness.cluster.apply(change)
    await harness.until(
        lambda: key in harness.owned_keys and not planned(harness, *addresses, key=key)
    )
    return changes


def addresses_of(harness: Harness, key: ServiceKey = CART) -> list[str]:
    return [endpoint.address for endpoint in harness.cluster.local(key).endpoints]


def written_addresses(harness: Harness, key: ServiceKey = CART) -> list[str]:
    found = (endpoint for one in harness.cluster.owned(key) for endpoint in one["endpoints"])
    return sorted(address for endpoint in found for address in endpoint["addresses"])


def without_versions(manifests: list[dict[str, Any]]) -> list[dict[str, Any]]:
    found = copy.deepcopy(manifests)
    for manifest in found:
        for field in ("uid", "resourceVersion", "creationTimestamp", "generation"):
            manifest["metadata"].pop(field, None)
    return found


# ---- startup and shutdown ----------------------------------------------------------------------


async def test_an_empty_cluster_is_synced_and_has_no_services(harness: Harness) -> None:
    await asyncio.wait_for(harness.cluster.wait_synced(), 5)
    health = harness.cluster.health()
    assert health.synced
    assert health.resources
    assert [one.error for one in health.resources if one.error] == []
    assert harness.cluster.services() == frozenset()
    assert harness.cluster.owned_services() == frozenset()
    assert harness.cluster.local(CART) == LocalService(CART)
    assert harness.cluster.owned(CART) == ()


async def test_the_cluster_uid_is_not_empty_and_is_unchanged_by_a_write(harness: Harness) -> None:
    uid = await harness.cluster.uid()
    assert uid
    await harness.put(users_slice("10.20.1.1"))
    assert await harness.cluster.uid() == uid


def cluster_tasks() -> list[str]:
    """Return the running tasks of the `clusters` package, excluding the fake API server's."""
    coroutines = (task.get_coro() for task in asyncio.all_tasks())
    return [
        coroutine.__qualname__
        for coroutine in coroutines
        if isinstance(coroutine, CoroutineType)
        and "clusters" in Path(coroutine.cr_code.co_filename).parent.parts
    ]


async def test_cancelling_run_leaves_no_tasks(make: Make) -> None:
    async with asyncio.timeout(10):
        async with make() as harness:
            await harness.put(users_slice("10.20.1.1"))
            await harness.until(lambda: addresses_of(harness) == ["10.20.1.1"])
            assert cluster_tasks()
        await eventually(lambda: not cluster_tasks(), "tasks are left")


# ---- local services ----------------------------------------------------------------------------


async def test_a_local_endpoint_change_updates_the_service_and_triggers_a_notification(
    harness: Harness,
) -> None:
    await harness.put(users_slice("10.20.1.1", "10.20.1.2"))
    await harness.until(lambda: addresses_of(harness) == ["10.20.1.1", "10.20.1.2"])
    await harness.until(lambda: CART in harness.local_keys)
    assert CART in harness.cluster.services()
    assert harness.cluster.local(CART).export is not None

    harness.local_keys.clear()
    await harness.put(users_slice("10.20.1.2", "10.20.1.3"))
    await harness.until(lambda: addresses_of(harness) == ["10.20.1.2", "10.20.1.3"])
    await harness.until(lambda: CART in harness.local_keys)


async def test_a_readiness_change_updates_the_endpoint_and_triggers_a_notification(
    harness: Harness,
) -> None:
    manifest = users_slice("10.20.1.1")
    await harness.put(manifest)
    await harness.until(lambda: addresses_of(harness) == ["10.20.1.1"])
    harness.local_keys.clear()
    manifest["endpoints"][0]["conditions"] = {"ready": False, "serving": True, "terminating": True}
    await harness.put(manifest)
    await harness.until(lambda: CART in harness.local_keys)
    (endpoint,) = harness.cluster.local(CART).endpoints
    assert (endpoint.ready, endpoint.serving, endpoint.terminating) == (False, True, True)


async def test_deleting_a_local_slice_removes_its_endpoints_and_triggers_a_notification(
    harness: Harness,
) -> None:
    await harness.put(users_slice("10.20.1.1"))
    await harness.put(users_slice("10.20.1.2", name="cart-bb2"))
    await harness.until(lambda: addresses_of(harness) == ["10.20.1.1", "10.20.1.2"])
    harness.local_keys.clear()
    await harness.remove("EndpointSlice", "shop", "cart-aa1")
    await harness.until(lambda: addresses_of(harness) == ["10.20.1.2"])
    await harness.until(lambda: CART in harness.local_keys)

    harness.local_keys.clear()
    await harness.remove("EndpointSlice", "shop", "cart-bb2")
    await harness.until(lambda: CART not in harness.cluster.services())
    await harness.until(lambda: CART in harness.local_keys)
    assert addresses_of(harness) == []


async def test_a_slice_change_triggers_a_notification_only_for_its_own_service(
    harness: Harness,
) -> None:
    await harness.put(users_slice("10.20.1.1"))
    await harness.until(lambda: addresses_of(harness) == ["10.20.1.1"])
    harness.local_keys.clear()
    await harness.put(users_slice("10.20.2.1", name="ledger-aa1", service="ledger"))
    await harness.until(lambda: addresses_of(harness, LEDGER) == ["10.20.2.1"])
    await harness.until(lambda: LEDGER in harness.local_keys)
    assert CART not in harness.local_keys
    assert addresses_of(harness) == ["10.20.1.1"]


# ---- writes ------------------------------------------------------------------------------------


async def test_creating_updating_and_deleting_a_managed_slice_is_stored_and_read_back(
    harness: Harness,
) -> None:
    created = await write(harness, "10.40.1.1")
    assert [change.op for change in created] == [ChangeOp.CREATE]
    assert harness.cluster.owned_services() == {CART}
    assert written_addresses(harness) == ["10.40.1.1"]
    assert len(await harness.stored()) == 1

    updated = await write(harness, "10.40.1.1", "10.40.1.2")
    assert [change.op for change in updated] == [ChangeOp.UPDATE]
    assert written_addresses(harness) == ["10.40.1.1", "10.40.1.2"]
    assert len(await harness.stored()) == 1

    deleted = await write(harness)
    assert [change.op for change in deleted] == [ChangeOp.DELETE]
    assert harness.cluster.owned(CART) == ()
    assert harness.cluster.owned_services() == frozenset()
    assert await harness.stored() == []


async def test_concurrent_writes_to_many_services_succeed(harness: Harness) -> None:
    keys = [ServiceKey("shop", f"many-{number}") for number in range(20)]
    changes = [planned(harness, "10.40.1.1", key=key) for key in keys]
    await asyncio.gather(*(harness.cluster.apply(change) for (change,) in changes))
    await harness.until(lambda: harness.cluster.owned_services() == set(keys))
    await harness.until(lambda: set(harness.owned_keys) == set(keys))
    deletes = [planned(harness, key=key) for key in keys]
    await asyncio.gather(*(harness.cluster.apply(change) for (change,) in deletes))
    await harness.until(lambda: not harness.cluster.owned_services())
    assert await harness.stored() == []


async def test_creating_an_existing_managed_slice_succeeds(harness: Harness) -> None:
    (change,) = planned(harness, "10.40.1.1")
    await harness.cluster.apply(change)
    await harness.cluster.apply(change)
    await harness.until(lambda: not planned(harness, "10.40.1.1"))
    assert len(await harness.stored()) == 1


async def test_deleting_a_missing_slice_succeeds(harness: Harness) -> None:
    await write(harness, "10.40.1.1")
    (change,) = planned(harness)
    await harness.cluster.apply(change)
    await harness.cluster.apply(change)
    await harness.until(lambda: harness.cluster.owned(CART) == ())
    assert await harness.stored() == []


# ---- unmanaged objects -------------------------------------------------------------------------


async def test_a_users_slice_is_never_owned_or_modified(harness: Harness) -> None:
    await harness.put(users_slice("10.20.1.1"))
    await harness.until(lambda: addresses_of(harness) == ["10.20.1.1"])
    before = without_versions(await harness.stored())
    assert harness.cluster.owned(CART) == ()
    for wanted in (["10.40.1.1"], ["10.40.1.2"], []):
        await write(harness, *wanted)
        assert written_addresses(harness) == wanted
    assert without_versions(await harness.stored()) == before
    assert addresses_of(harness) == ["10.20.1.1"]


async def test_creating_over_a_users_slice_fails_with_name_taken(harness: Harness) -> None:
    (change,) = planned(harness, "10.40.1.1")
    taken = users_slice("10.20.1.1", name="taken")
    await harness.put(taken)
    await harness.until(lambda: addresses_of(harness) == ["10.20.1.1"])
    before = without_versions(await harness.stored())
    metadata = {**change.manifest["metadata"], "name": "taken"}
    ours = {**change.manifest, "metadata": metadata}
    with pytest.raises(WriteError) as caught:
        await harness.cluster.apply(SliceChange(ChangeOp.CREATE, ours))
    assert caught.value.code == "name_taken"
    assert caught.value.cure
    assert harness.cluster.owned(CART) == ()
    assert without_versions(await harness.stored()) == before


async def test_a_written_slice_is_never_read_as_local(harness: Harness) -> None:
    await write(harness, "10.40.1.1")
    (ours,) = without_versions(list(harness.cluster.owned(CART)))
    await harness.put(ours)
    await harness.put(users_slice("10.20.2.1", name="ledger-aa1", service="ledger"))
    await harness.until(lambda: addresses_of(harness, LEDGER) == ["10.20.2.1"])
    assert harness.cluster.local(CART) == LocalService(CART)
    assert CART not in harness.cluster.services()


async def test_a_written_slice_stays_owned_without_its_labels(harness: Harness) -> None:
    await write(harness, "10.40.1.1")
    (ours,) = without_versions(list(harness.cluster.owned(CART)))
    for name in (LABEL_MANAGED_BY, LABEL_SERVICE, LABEL_SOURCE_CLUSTER):
        del ours["metadata"]["labels"][name]
    del ours["metadata"]["annotations"]
    ours["metadata"]["labels"]["kubernetes.io/service-name"] = "cart"
    harness.owned_keys.clear()
    await harness.put(ours)
    await harness.until(lambda: CART in harness.owned_keys and planned(harness, "10.40.1.1"))
    assert addresses_of(harness) == []
    await write(harness, "10.40.1.1")
    (repaired,) = harness.cluster.owned(CART)
    assert repaired["metadata"]["labels"][LABEL_SOURCE_CLUSTER] == "mesa"
    assert addresses_of(harness) == []


@pytest.mark.parametrize("damage", ["edited", "deleted"])
async def test_an_external_edit_or_deletion_of_a_managed_slice_triggers_a_notification(
    harness: Harness, damage: str
) -> None:
    await write(harness, "10.40.1.1", "10.40.1.2")
    (ours,) = without_versions(list(harness.cluster.owned(CART)))
    harness.owned_keys.clear()
    if damage == "edited":
        await harness.put({**ours, "endpoints": ours["endpoints"][:1]})
    else:
        await harness.remove("EndpointSlice", "shop", ours["metadata"]["name"])
    await harness.until(lambda: CART in harness.owned_keys)
    await harness.until(lambda: planned(harness, "10.40.1.1", "10.40.1.2"))
    await write(harness, "10.40.1.1", "10.40.1.2")
    assert written_addresses(harness) == ["10.40.1.1", "10.40.1.2"]
