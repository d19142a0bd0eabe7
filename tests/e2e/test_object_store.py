"""The fake object store answers a series of writes as a real API server does."""

import pytest

from clusters.model import ChangeOp
from testbed.kube.api import ApiError
from testbed.objects import NAMESPACE, SERVICES, SLICES
from testbed.virtual.object_store import API_VERSIONS, ObjectStore
from testbed.virtual.write_rules import WriteRejectedError

pytestmark = [pytest.mark.e2e, pytest.mark.asyncio(loop_scope="session")]
CREATE, UPDATE, DELETE = ChangeOp.CREATE, ChangeOp.UPDATE, ChangeOp.DELETE
HTTP, ADMIN = {"name": "http", "port": 80}, {"name": "admin", "port": 81}


@pytest.fixture(params=["fake", "real"])
def write(request, planes):
    """Return a function that writes an object, and returns the result or the error's status."""
    store, api = ObjectStore(), planes["a"].admin
    store.services.families = ("IPv4",)

    async def fake(op, manifest):
        try:
            return store.write(op, manifest)
        except WriteRejectedError as error:
            return error.code

    async def real(op, manifest):
        collection = SERVICES if manifest["kind"] == "Service" else SLICES
        path = f"{collection}/{manifest['metadata']['name']}"
        try:
            if op is CREATE:
                return await api.create(collection, manifest)
            return await (api.replace(path, manifest) if op is UPDATE else api.delete(path))
        except ApiError as error:
            return error.status

    return fake if request.param == "fake" else real


def manifest_of(kind, name, **fields):
    metadata = {"namespace": NAMESPACE, "name": f"store-{name}"}
    return {"apiVersion": API_VERSIONS[kind], "kind": kind, "metadata": metadata, **fields}


def service(name, *ports, **spec):
    return manifest_of("Service", name, spec={"type": "NodePort", "ports": ports, **spec})


async def test_writes_that_break_a_precondition_are_rejected(write):
    manifest = manifest_of("EndpointSlice", "rules", addressType="IPv4")
    assert await write(UPDATE, manifest) == 404
    first = await write(CREATE, manifest)
    assert await write(CREATE, manifest) == 409
    assert await write(UPDATE, first) == first
    second = await write(UPDATE, first | {"ports": [HTTP]})
    assert second["metadata"]["uid"] == first["metadata"]["uid"]
    assert await write(UPDATE, first) == 409
    assert await write(UPDATE, second | {"metadata": second["metadata"] | {"uid": "other"}}) == 409
    assert await write(UPDATE, second | {"addressType": "IPv6"}) == 422
    assert await write(DELETE, second) is None
    assert await write(DELETE, second) == 404


async def test_an_updated_service_keeps_its_allocations_and_its_status(write):
    first = await write(CREATE, service("one", HTTP))
    (port,) = first["spec"]["ports"]
    assert (port["protocol"], port["targetPort"]) == ("TCP", 80)
    assert first["spec"]["ipFamilies"] == ["IPv4"]
    status = {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}
    second = await write(UPDATE, service("one", HTTP, ADMIN) | {"status": status})
    assert second["spec"]["ports"][0] == port
    assert second["spec"]["clusterIPs"] == first["spec"]["clusterIPs"]
    assert second.get("status") == first.get("status")
    assert await write(UPDATE, service("one", HTTP, clusterIP="192.0.2.1")) == 422
    assert await write(CREATE, service("two", port)) == 422
    await write(DELETE, second)


@pytest.mark.parametrize(
    "ports", [(), (HTTP, {"port": 81}), (HTTP, HTTP | {"port": 81}), (HTTP, ADMIN | {"port": 80})]
)
async def test_a_service_with_missing_or_ambiguous_ports_is_invalid(write, ports):
    assert await write(CREATE, service("invalid", *ports)) == 422


async def test_a_service_gets_only_the_ip_families_of_its_cluster(write):
    assert await write(CREATE, service("six", HTTP, ipFamilies=["IPv6"])) == 422
    assert await write(CREATE, service("both", HTTP, ipFamilyPolicy="RequireDualStack")) == 422
    created = await write(CREATE, service("any", HTTP, ipFamilyPolicy="PreferDualStack"))
    assert created["spec"]["ipFamilies"] == ["IPv4"]
    await write(DELETE, created)


async def test_a_node_port_is_free_only_after_its_service_is_deleted(write):
    first = await write(CREATE, service("again", HTTP))
    assert await write(CREATE, service("rival", *first["spec"]["ports"])) == 422
    await write(DELETE, first)
    second = await write(CREATE, service("again", *first["spec"]["ports"]))
    assert second["spec"]["ports"] == first["spec"]["ports"]
    assert await write(UPDATE, first) == 409
    await write(DELETE, second)
