"""A real agent against an API server with tight Priority and Fairness limits or a bad webhook."""

import asyncio
import base64
import ssl
from contextlib import AsyncExitStack, suppress

import pytest
import pytest_asyncio
from aiohttp import web

from bench.kube_pair import SOURCE, TARGET, Pair
from bench.kubernetes import concurrently
from testbed.agent_programs import change_config
from testbed.agents import ACCOUNT, ACCOUNT_USER
from testbed.kube.api import ApiError
from testbed.objects import (
    SERVICES,
    SOURCE_LABEL,
    change,
    endpoint,
    offer,
    readiness,
    service,
    slices_in,
)

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.timeout(600, func_only=True),
]

FLOW_CONTROL = "/apis/flowcontrol.apiserver.k8s.io/v1"
WEBHOOKS = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
RBAC = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{ACCOUNT[0]}"
LEASE = f"/apis/coordination.k8s.io/v1/namespaces/{ACCOUNT[0]}/leases/replicator-{TARGET}"
BUSY = 'replicator_materialize_errors_total{reason="api_busy"}'
TENANT, COUNT = "tenant", 60


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def pair(run_folder):
    """Two clusters with a tenant's Services; the importing agent holds a Lease."""
    async with Pair(run_folder / "pressure") as pair:
        await pair.agents[TARGET].stop()
        source, target = pair.planes[SOURCE].admin, pair.planes[TARGET].admin
        role = await target.get(f"{RBAC}/roles/{ACCOUNT[1]}")
        for rule in role["rules"]:
            rule.pop("resourceNames", None)
        await target.replace(f"{RBAC}/roles/{ACCOUNT[1]}", role)
        change_config(pair.folder / "agents" / TARGET / "agent.yaml", {"lease": {"enabled": True}})
        for api in (source, target):
            await api.create("/api/v1/namespaces", {"metadata": {"name": TENANT}})
        for n in range(COUNT):
            await offer(source, f"s{n}", {f"10.1.0.{n + 1}": True}, namespace=TENANT, joins=False)
            await target.create(
                f"/api/v1/namespaces/{TENANT}/services", service(f"s{n}", affinity="none")
            )
        await pair.agents[TARGET].start()
        await converged(pair, 0)
        yield pair


async def churn(pair, generation, *, ready=True):
    async def move(n):
        body = {"endpoints": [endpoint(f"10.1.{generation}.{n + 1}", ready=ready)]}
        await pair.planes[SOURCE].admin.patch(f"{slices_in(TENANT)}/s{n}", body)

    await concurrently(lambda n=n: move(n) for n in range(COUNT))


async def imported(pair, namespace, condition):
    return await pair.planes[TARGET].admin.wait_for(
        slices_in(namespace),
        lambda found: condition(readiness(found)),
        what=f"the expected endpoints are imported into {namespace}",
        query={"labelSelector": SOURCE_LABEL},
        seconds=180,
    )


async def converged(pair, generation):
    wanted = {f"10.1.{generation}.{n + 1}": True for n in range(COUNT)}
    await imported(pair, TENANT, lambda found: found == wanted)


async def create(stack, api, path, body):
    await api.create(path, {"metadata": {"name": "pressure"}, **body})
    stack.push_async_callback(api.delete, f"{path}/pressure")


async def webhook(stack, plane, seconds, status):
    """Answer the tenant's slice updates after ``seconds`` with this HTTP status."""
    by_name = asyncio.Event()

    async def review(request):
        body = await request.json()
        by_name.set()
        await asyncio.sleep(seconds)
        response = {"uid": body.pop("request")["uid"], "allowed": True}
        return web.json_response({**body, "response": response}, status=status)

    app, pki = web.Application(), plane.folder / "pki"
    app.router.add_post("/", review)
    runner, tls = web.AppRunner(app), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pki / "server.crt", pki / "server.key")
    await runner.setup()
    stack.push_async_callback(runner.cleanup)
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["endpointslices"]}
    hook = {
        "name": "pressure.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": TENANT}},
        "rules": [{**rule, "operations": ["UPDATE"]}],
        "clientConfig": {
            "url": f"https://127.0.0.1:{runner.addresses[0][1]}/",
            "caBundle": base64.b64encode((pki / "ca.crt").read_bytes()).decode(),
        },
    }
    await create(stack, plane.admin, WEBHOOKS, {"webhooks": [hook]})
    name = (await plane.admin.get(slices_in(TENANT)))["items"][0]["metadata"]["name"]
    while not by_name.is_set():
        with suppress(ApiError):
            await plane.admin.patch(f"{slices_in(TENANT)}/{name}?dryRun=All", {})


async def restrict(stack, api):
    """Give all the agent's updates, those of its Lease included, the smallest possible share."""
    limited = {
        "nominalConcurrencyShares": 1,
        "borrowingLimitPercent": 0,
        "limitResponse": {"type": "Reject"},
    }
    level = {"spec": {"type": "Limited", "limited": limited}}
    await create(stack, api, f"{FLOW_CONTROL}/prioritylevelconfigurations", level)
    updates = {"verbs": ["update"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"]}
    subject = {"kind": "User", "user": {"name": ACCOUNT_USER}}
    spec = {
        "priorityLevelConfiguration": {"name": "pressure"},
        "matchingPrecedence": 50,
        "rules": [{"subjects": [subject], "resourceRules": [updates]}],
    }
    await create(stack, api, f"{FLOW_CONTROL}/flowschemas", {"spec": spec})
    await api.wait_for(
        f"{FLOW_CONTROL}/flowschemas",
        lambda found: all(one["status"].get("conditions") for one in found),
        what="the FlowSchema is in effect",
    )


@pytest.mark.covers("PM24")
@pytest.mark.parametrize(
    ("generation", "throttled", "seconds", "status"),
    [
        pytest.param(1, True, 0.4, 200, id="throttled"),
        pytest.param(2, False, 1.0, 200, id="slow webhook"),
        pytest.param(3, False, 0.0, 500, id="dead webhook"),
    ],
)
async def test_failover_overtakes_a_tenants_write_backlog_and_no_write_is_lost(
    pair, generation, throttled, seconds, status
):
    plane, name, remote = pair.planes[TARGET], f"cart-{generation}", f"10.2.0.{generation}"
    await plane.admin.create(SERVICES, service(name, affinity="local"))
    await offer(plane.admin, name, {"10.3.0.1": True})
    await offer(pair.planes[SOURCE].admin, name, {remote: True}, joins=False)
    lease, errors = (await plane.admin.get(LEASE))["spec"], (await pair.metrics(TARGET))[BUSY]

    async with AsyncExitStack() as stack:
        await webhook(stack, plane, seconds, status)
        if throttled:
            await restrict(stack, plane.admin)
        mark = await plane.mark()
        await churn(pair, generation)
        await change(plane.admin, name, {"10.3.0.1": False})
        await imported(pair, "shop", lambda found: found.get(remote))
        writes = await pair.writes_since(mark)
        assert sum(one.namespace == TENANT and one.code == 200 for one in writes) < COUNT * 0.75
        if status == 200:
            await converged(pair, generation)
    await converged(pair, generation)

    assert ((await pair.metrics(TARGET))[BUSY] > errors) == (throttled or status != 200)
    after = (await plane.admin.get(LEASE))["spec"]
    assert {**after, "renewTime": ""} == {**lease, "renewTime": ""}


@pytest.mark.covers("PM3")
async def test_a_tenants_hanging_webhook_holds_up_no_write_of_another_namespace(pair):
    """A hanging write ends with an error, so a write that waited for one would follow an error."""
    plane, source = pair.planes[TARGET], pair.planes[SOURCE].admin
    await plane.admin.create(SERVICES, service("bystander", affinity="none"))
    await offer(source, "bystander", {"10.4.0.1": True}, joins=False)
    await imported(pair, "shop", lambda found: found.get("10.4.0.1"))
    await churn(pair, 4, ready=False)
    await imported(pair, TENANT, lambda found: not any(found.values()))
    async with AsyncExitStack() as stack:
        await webhook(stack, plane, 11, 200)
        errors = (await pair.metrics(TARGET))[BUSY]
        await churn(pair, 4)  # Each service regains its only pod, which is the most urgent write.
        for address in ("10.4.0.2", "10.4.0.3", "10.4.0.4"):
            await change(source, "bystander", {address: True})
            await imported(pair, "shop", lambda found, address=address: found.get(address))
        assert (await pair.metrics(TARGET))[BUSY] == errors
    await converged(pair, 4)
    assert (await pair.metrics(TARGET))[BUSY] > errors
