"""The advice of ``doctor`` is applied to real API servers. An oracle stands in for the CNI."""

import asyncio
import json
import os
import re
import signal
import socket
from contextlib import AsyncExitStack, suppress
from functools import partial
from itertools import product

import pytest
import pytest_asyncio
import yaml

from replicator.cli.console import cluster_access
from testbed.kube import tools
from testbed.kube.api import Api
from testbed.kube.processes import Program
from testbed.objects import PODS, SERVICES, SLICES
from testbed.policy_node import policies_in
from testbed.policy_objects import block, policy, to_namespace
from testbed.policy_oracle import allows
from testbed.waiting import eventually
from tests.e2e.multicluster import CRDS, of_service
from tests.replicator.cli.command import run

from .dns import resolves
from .probed_pods import crashed, probing

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.asyncio(loop_scope="session")]
LOCAL, REMOTE, THIRD = "10.20.0.1", "10.40.0.1", "10.60.0.1"
POLICIES = policies_in("shop")
CONFIG_MAPS = "/api/v1/namespaces/kube-system/configmaps"
IN_SHOP = {"to": [{"podSelector": {}}]}


@pytest.fixture
def cli(capsys, monkeypatch, tmp_path):
    """Run a command with a cluster's credentials. The agent needs no port-forward."""
    monkeypatch.setenv("PATH", str(tools.kubectl().parent), prepend=os.pathsep)
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path / "cache"))
    monkeypatch.setattr(cluster_access, "use_agent_of", lambda *_, **__: None)

    async def command(cluster, *words):
        monkeypatch.setenv("KUBECONFIG", str(cluster.plane.admin_kubeconfig))
        agent = f"--agent={yaml.safe_load(cluster.config.read_text())['operator']}"
        return await asyncio.to_thread(run, capsys, "--context=e2e", *words, agent)

    return command


@pytest_asyncio.fixture(loop_scope="session")
async def stack():
    async with AsyncExitStack() as made:
        yield made


@pytest.fixture
def create(fjord, stack):
    async def until_the_test_ends(path, manifest):
        await fjord.api.create(path, manifest)
        stack.push_async_callback(fjord.api.delete, f"{path}/{manifest['metadata']['name']}")

    return until_the_test_ends


@pytest.fixture
def found(cli, fjord):
    async def findings(code="network_policy_blocks"):
        document = (await cli(fjord, "doctor", "-o", "json")).document
        assert document["network_policies"]["checked"], document
        return [row for row in document["items"] if row["code"] == code]

    return findings


async def deploy(fjord, mesa, name, *numbers, **spec):
    ports = [{"name": f"p{number}", "port": number} for number in numbers]
    await fjord.deploy(name, LOCAL, affinity="none", ports=ports, **spec)
    await mesa.deploy(name, REMOTE, affinity="none", ports=ports, **spec)
    await fjord.routes(name, LOCAL, REMOTE)


async def connections(cluster, ports):
    policies = (await cluster.api.get(POLICIES))["items"]
    ends = {one["status"]["podIP"]: one for one in (await cluster.api.get(PODS))["items"]}
    ends |= {REMOTE: REMOTE, THIRD: THIRD}
    cases = product(ends, ends, ports)
    return {(a, b, port) for a, b, port in cases if allows(policies, ends[a], ends[b], port)}


def printed_policy(finding):
    return json.loads(finding["cure"].partition("create this policy: ")[2])


async def test_the_ingress_fix_opens_only_the_restricted_ports(fjord, mesa, name, create, found):
    await deploy(fjord, mesa, name, 2379, 2380, 3306, 9100)
    await fjord.start_pod("job", 0, "10.20.0.9")
    peers = {"from": [to_namespace("shop", app=name)], "ports": [{"port": 2380}, {"port": 3306}]}
    await create(POLICIES, policy("shop/in", ingress=[peers, {"ports": [{"port": 2379}]}]))
    ports = 2379, 2380, 3306, 9100
    before, [warning] = await connections(fjord, ports), await found()
    await create(POLICIES, printed_policy(warning))
    assert await connections(fjord, ports) ^ before == {
        (REMOTE, LOCAL, 2380),
        (REMOTE, LOCAL, 3306),
    }
    assert await found() == []


async def test_the_egress_fix_opens_only_the_clients_ports(fjord, mesa, name, create, found):
    ports = [*range(80, 96), 50051]
    await deploy(fjord, mesa, name, *ports)
    await fjord.start_pod("web", 0, "10.20.0.8")
    await fjord.start_pod("job", 0, "10.20.0.9")
    clients = {"from": [to_namespace("shop", app="web"), block("10.40.0.0/16")]}
    await create(POLICIES, policy("shop/in", ingress=[clients], app=name))
    await create(POLICIES, policy("shop/out", egress=[IN_SHOP]))
    before, [warning] = await connections(fjord, [*ports, 5432]), await found()
    await create(POLICIES, printed_policy(warning))
    changed = await connections(fjord, [*ports, 5432]) ^ before
    assert (changed, await found()) == ({("10.20.0.8", REMOTE, port) for port in ports}, [])


async def test_one_open_port_suffices_for_a_seed_service(fjord, mesa, name, create, found):
    await deploy(fjord, mesa, name, clusterIP="None")
    await create(POLICIES, policy("shop/out", egress=[IN_SHOP]))
    [warning] = await found()
    assert "add the ports that clients use" in warning["cure"]
    gossip = {"to": [block("10.40.0.0/16")], "ports": [{"port": 7000}]}
    await create(POLICIES, policy("shop/gossip", egress=[gossip]))
    assert await found() == []


async def test_warnings_outlast_the_pods_and_a_valid_list(fjord, mesa, name, create, found):
    await deploy(fjord, mesa, name, 8080)
    await fjord.start_pod("web", 0, "10.20.0.8")
    await create(POLICIES, policy("shop/label", egress=[{"to": [to_namespace("shop", tier="b")]}]))
    await create(POLICIES, policy("shop/port", egress=[IN_SHOP | {"ports": [{"port": "api"}]}]))
    await fjord.api.delete(f"{PODS}/{name}-0")
    typo = {"metadata": {"annotations": {"replicator.dev/failover": "mesa;tundra"}}}
    await fjord.api.patch(f"{SERVICES}/{name}", typo)
    await fjord.api.wait_for(SLICES, lambda all_: "last-valid" in str(all_), what="a record")
    await fjord.routes(name, REMOTE)
    messages = [row["message"].partition(" may block")[0] for row in await found()]
    assert messages == ["NetworkPolicy shop/label", "NetworkPolicy shop/port"]


async def test_no_egress_rule_is_advised_once_the_aws_controller_has_policy_endpoints(
    both, name, create, found, cli
):
    fjord, mesa = both
    await deploy(fjord, mesa, name, 8080)
    await fjord.start_pod("web", 0, "10.20.0.8")
    await create(POLICIES, policy("shop/out", egress=[{"to": [to_namespace("shop", app=name)]}]))
    group, kind, plural = "networking.k8s.aws", "PolicyEndpoint", "policyendpoints"
    schema = {"openAPIV3Schema": {"type": "object"}}
    spec = {
        "group": group,
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": plural},
        "versions": [{"name": "v1alpha1", "served": True, "storage": True, "schema": schema}],
    }
    await create(CRDS, {"metadata": {"name": f"{plural}.{group}"}, "spec": spec})
    path = f"/apis/{group}/v1alpha1/namespaces/shop/{plural}"
    await eventually(partial(fjord.api.answers_ok, path))
    assert len(await found()) == 1  # The CRD alone enforces nothing.
    manifest = {"apiVersion": f"{group}/v1alpha1", "kind": kind, "metadata": {"name": "out"}}
    await create(path, manifest)
    text = " ".join((await cli(fjord, "doctor", "-o", "wide")).out.split())
    assert "the AWS VPC CNI applies egress rules to ClusterIPs" in text
    assert "create this policy" not in text
    assert "Nothing is wrong" not in text


def workload(resource, name, image):
    labels, containers = {"k8s-app": name}, [{"name": "dns", "image": image}]
    template = {"metadata": {"labels": labels}, "spec": {"containers": containers}}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    return f"/apis/apps/v1/namespaces/kube-system/{resource}", {
        "metadata": {"name": name},
        "spec": spec,
    }


async def test_kube_dns_is_named_beside_a_headless_service(fjord, mesa, name, create, found):
    await create(*workload("deployments", "kube-dns", "k8s-dns-kube-dns:1.26.4"))
    assert await found("kube_dns_in_use") == []
    await deploy(fjord, mesa, name, 8080, clusterIP="None")
    [warning] = await found("kube_dns_in_use")
    assert f"shop/{name} have no remote pod" in warning["message"]


async def answers_through(corefile, folder, *names):
    """Run a cache beside the cluster's CoreDNS, and return whether each name has an A record."""

    def has_record(name):
        labels = b"".join(bytes([len(part)]) + part.encode() for part in name.split("."))
        header, a_record = (
            bytes.fromhex("0001 0100 0001 0000 0000 0000"),
            bytes.fromhex("00 0001 0001"),
        )
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.settimeout(2)
            for _ in range(15):  # A query is lost if CoreDNS has yet to bind its port.
                client.sendto(header + labels + a_record, ("127.0.0.1", 5353))
                with suppress(TimeoutError):
                    return any(client.recv(512)[6:8])  # The number of answers.
        raise TimeoutError(f"the cache did not answer a query for {name}")

    path = folder / "Corefile"
    path.write_text(corefile.replace(":53 ", ":5353 ") + ".:5354 {\n ready 127.0.0.1:8182\n}\n")
    async with Api("http://127.0.0.1:8182") as probe, AsyncExitStack() as stack:
        command = [str(tools.coredns()), "-conf", str(path)]
        cache = Program(
            "cache", command, log=folder / "log", ready=lambda: probe.answers_ok("/ready")
        )
        stack.push_async_callback(cache.kill)
        await cache.start()
        return [await asyncio.to_thread(has_record, name) for name in names]


@pytest.mark.usefixtures("coredns")
async def test_the_advised_block_lets_a_dns_cache_resolve_members(
    both, name, create, found, tmp_path
):
    fjord, mesa = both
    await fjord.export(name, LOCAL, clusterIP="None")
    await mesa.export(name, REMOTE, clusterIP="None")
    await resolves(name, LOCAL, REMOTE, zone="clusterset.local")
    names = f"{name}.shop.svc.cluster.local", f"member-0.mesa.{name}.shop.svc.clusterset.local"
    upstreams = {
        "cluster.local:53": "127.0.0.1",
        "in-addr.arpa:53": "127.0.0.1",
        ".:53": "127.0.0.1:5354",
    }
    blocks = {zone: f" {{\n cache 30\n forward . {to}\n}}\n" for zone, to in upstreams.items()}
    corefile = "".join(zone + body for zone, body in blocks.items())
    await create(*workload("daemonsets", "node-local-dns", "k8s-dns-node-cache:1.26.4"))
    await create(
        CONFIG_MAPS, {"metadata": {"name": "node-local-dns"}, "data": {"Corefile": corefile}}
    )
    assert await answers_through(corefile, tmp_path, *names) == [True, False]
    [warning] = await found("dns_cache_not_configured")
    original, copy = re.findall("`(.*?)`", warning["cure"])
    corefile += copy + blocks[original]
    await fjord.api.patch(f"{CONFIG_MAPS}/node-local-dns", {"data": {"Corefile": corefile}})
    assert await answers_through(corefile, tmp_path, *names) == [True, True]
    assert await found("dns_cache_not_configured") == []


async def test_a_drain_is_offered_only_once_all_members_crash(fjord, mesa, name, cli, stack):
    remote = [REMOTE, "10.40.0.2", "10.40.0.3"]
    probed = await stack.enter_async_context(probing(fjord))
    spec = {"affinity": "none", "clusterIP": "None", "publishNotReadyAddresses": True}
    await fjord.deploy(name, annotations={"replicator.dev/hostnames": "true"}, **spec)
    await fjord.start_pod(name, 3, LOCAL)
    await mesa.deploy(name, *remote, **spec)
    await fjord.routes(name, LOCAL, *remote)
    # Without another working pod, the whole cluster would seem down, and no drain be offered.
    bystander = "10.40.0.4"
    await fjord.deploy(f"{name}-2", affinity="none")
    await mesa.deploy(f"{name}-2", bystander, affinity="none")
    await eventually(lambda: probed >= {*remote, bystander})

    async def doctor(words):
        done = await eventually(
            lambda: cli(fjord, "doctor", "-o", "wide"), lambda d: words in d.out
        )
        return set(re.findall("`replicator (drain .*?)`", done.out))

    stack.enter_context(crashed(REMOTE))
    assert await doctor("repair shop/member-0 ") == set()
    stack.enter_context(crashed(*remote))
    [command] = await doctor("remove their names")
    await fjord.decide(*command.split())
    stack.push_async_callback(fjord.decide, *f"un{command}".split())
    await fjord.routes(name, LOCAL, unlisted=remote)


async def test_a_port_conflict_comes_first_as_pods_out_of_use(fjord, mesa, name, cli):
    await mesa.export(name, REMOTE)
    [derived] = await fjord.api.wait_for(SERVICES, bool, what="an import", query=of_service(name))
    await asyncio.sleep(1)  # The age of an export is counted in seconds.
    port, local = {"port": 80, "targetPort": 8080}, [f"10.20.0.{n}" for n in range(1, 7)]
    await fjord.export(name, *local, ports=[port])
    words = "6 ready pods are out of use now"
    for command in (["explain", f"shop/{name}"], ["doctor"]):
        await eventually(partial(cli, fjord, *command), lambda d: words in d.out.partition("\n")[0])
    await fjord.routes(derived["metadata"]["name"], REMOTE)
    await fjord.api.patch(f"{SERVICES}/{name}", {"spec": {"ports": [port | {"name": "http"}]}})
    await fjord.routes(derived["metadata"]["name"], REMOTE, *local)
    assert "out of use" not in (await cli(fjord, "doctor")).out


async def test_explain_names_a_frozen_peer(fjord, mesa, name, cli, stack):
    await deploy(fjord, mesa, name, 8080)
    os.kill(mesa.agent.pid, signal.SIGSTOP)
    stack.callback(os.kill, mesa.agent.pid, signal.SIGCONT)
    done = await cli(fjord, "explain", f"shop/{name}", "-o", "json")
    assert (done.status, [row["cluster"] for row in done.document["unchecked"]]) == (0, ["mesa"])
    assert "mesa did not answer" in (await cli(fjord, "explain", f"shop/{name}")).out
