"""The commands show the NetworkPolicy check. Whole agents write the slices that kubectl lists."""

import json
from urllib.parse import parse_qs

import pytest

from replicator.cli import doctor
from replicator.cli.console import cluster_access, policy_check
from replicator.errors import UnreachableError
from replicator.gossip.transport.certificate_authority import issue_operator, save_pair
from testbed.policy_objects import block, namespace, pod, policy, to_namespace
from testbed.virtual.modelled_clusters import GLOBAL
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.clustersets import cart_in_mesa
from tests.support.slow_cases import slow_after_first

KINDS = {"endpointslices": "EndpointSlice", "services": "Service"}
NAMED = "NetworkPolicy front/out lets 1 pod (front/web-0) reach shop/cart"
COMMANDS = {
    "doctor": ["doctor"],
    "explain": ["explain", "shop/cart"],
    "impact": ["impact", "mesa"],
    "drain": ["drain", "mesa", "--dry-run"],
}
THREE = ("fjord", "mesa", "tundra")


class Kubectl:
    """Lists fjord's objects, two to a page. Its client prefers mesa, and then uses tundra."""

    def __init__(self, agents, monkeypatch):
        self.agents, self.denied, self.policy_endpoints = agents, "", None
        self.served = {}
        """The resources of each further API version, or None if its discovery fails."""
        self.objects = {}
        """Replaces the objects of some resources."""
        self.rules = [{"to": [to_namespace("shop", app="cart")]}]
        agents.deploy("fjord", pod=None, annotations=GLOBAL | {"replicator.dev/failover": "mesa,*"})
        agents.deploy("tundra")
        monkeypatch.setattr(policy_check, "kubectl", self)
        monkeypatch.setattr(cluster_access, "use_agent_of", lambda *_, **__: None)
        monkeypatch.setattr(doctor, "check_cluster", lambda *_: ())
        monkeypatch.setattr(doctor, "check_addresses", lambda *_: ())

    def __call__(self, context, _get, _raw, url, _timeout):
        assert context == "fjord"
        if "networking.k8s.aws" in url:
            if self.policy_endpoints is None:
                raise UnreachableError("kubectl get failed: not found")
            return json.dumps({"name": "policyendpoints", "items": self.policy_endpoints})
        resource, _, query = url.rpartition("/")[2].partition("?")
        if resource == self.denied:
            raise UnreachableError(f"kubectl get failed: {resource} is forbidden")
        if not query:
            return json.dumps(self.discovery(url))
        items = {
            "networkpolicies": [policy("front/out", egress=self.rules)],
            "namespaces": [namespace("front"), namespace("shop")],
            "pods": [pod("front/web-0", "10.1.9.9")],
            **self.objects,
        }.get(resource)
        if items is None:
            items = list(self.agents.stores["fjord"].list(KINDS[resource]))
        start = int(parse_qs(query).get("continue", ["0"])[0])
        token = {"continue": str(start + 2)} if items[start + 2 :] else {}
        return json.dumps({"items": items[start : start + 2], "metadata": token})

    def discovery(self, url):
        if url == "/apis":
            groups = [
                {"name": one.partition("/")[0], "versions": [{"groupVersion": one}]}
                for one in self.served
            ]
            return {"groups": groups}
        if (names := self.served[url.removeprefix("/apis/")]) is None:
            raise UnreachableError("kubectl get failed: service unavailable")
        return {"resources": [{"name": name} for name in names]}

    async def run(self, *words):
        return await self.agents.command("--context=fjord", *words)


@pytest.fixture
def folder(tmp_path_factory):
    """A directory whose path is short enough for Unix sockets."""
    return tmp_path_factory.mktemp("p")


@pytest.mark.extended
@pytest.mark.parametrize("words", slow_after_first(COMMANDS.values()), ids=COMMANDS)
@in_virtual_time
async def test_a_command_warns_until_its_rule_is_added(folder, capsys, monkeypatch, words):
    async with cart_in_mesa(folder, capsys, THREE) as agents:
        kubectl = Kubectl(agents, monkeypatch)
        await agents.settle()
        done = await kubectl.run(*words)
        predicts = words[0] in {"impact", "drain"}
        assert (done.status, NAMED in done.out) == (int(predicts), True), done.out
        [printed] = (line for line in done.out.splitlines() if "spec.egress of front/out: " in line)
        rule = json.loads(printed.partition("front/out: ")[2])
        report = (await kubectl.run(*words, "-o", "json")).document["network_policies"]
        [row] = report["blocking"]
        moved_to = ["tundra"] if "mesa" in words else ["mesa", "tundra"]
        assert (report["checked"], row["rule"], row["clusters"]) == (True, rule, moved_to)
        kubectl.rules.append(rule)
        assert "front/out" not in (await kubectl.run(*words)).out


@pytest.mark.extended
@pytest.mark.parametrize("words", slow_after_first(COMMANDS.values()), ids=COMMANDS)
@in_virtual_time
async def test_a_command_says_when_it_cannot_read_the_policies(folder, capsys, monkeypatch, words):
    async with cart_in_mesa(folder, capsys, THREE) as agents:
        kubectl = Kubectl(agents, monkeypatch)
        await agents.settle()
        unchecked = "the NetworkPolicies of fjord were not checked: "
        for kubectl.denied in ("networkpolicies", "pods"):
            done = await kubectl.run(*words)
            assert done.status == 0
            assert f"{unchecked}kubectl get failed: {kubectl.denied} is forbidden" in done.out
        report = (await kubectl.run(*words, "-o", "json")).document["network_policies"]
        assert (report["checked"], report["blocking"]) == (False, [])
        assert f"{unchecked}the command has no --context" in (await agents.command(*words)).out


@pytest.mark.extended
@in_virtual_time
async def test_a_drain_names_the_policy_that_blocks_the_clients_it_has_moved(
    folder, capsys, monkeypatch
):
    async with cart_in_mesa(folder, capsys, THREE) as agents:
        kubectl = Kubectl(agents, monkeypatch)
        await agents.settle()
        save_pair(issue_operator(agents.authority, "kim", agents.now), agents.authority, folder)
        done = await kubectl.run("drain", "mesa", "--operator", folder)
        assert (done.status, NAMED in done.out + done.err) == (0, True), done


@pytest.mark.extended
@in_virtual_time
async def test_the_policies_of_other_clusters_are_reported_as_unchecked(
    folder, capsys, monkeypatch
):
    async with cart_in_mesa(folder, capsys, THREE) as agents:
        kubectl = Kubectl(agents, monkeypatch)
        agents.deploy("tundra", "pay", pod=None, annotations=GLOBAL)
        for name in ("fjord", "mesa"):
            agents.deploy(name, "pay")
        await agents.settle()
        assert "of mesa, tundra were not checked" in (await kubectl.run("doctor")).out
        assert "of tundra were not checked" in (await kubectl.run("impact", "mesa")).out
        out = (await kubectl.run("explain", "shop/cart", "--at=tundra")).out
        assert ("of tundra were not checked" in out, "front/out" in out) == (True, False)


@pytest.mark.extended
@in_virtual_time
async def test_an_object_that_cannot_be_parsed_or_shadow_mode_leaves_the_policies_unchecked(
    folder, capsys, monkeypatch
):
    async with cart_in_mesa(folder, capsys, THREE) as agents:
        kubectl = Kubectl(agents, monkeypatch)
        await agents.configure("fjord", target={"mode": "shadow"})
        await agents.settle()
        assert "not checked: the check needs imported" in (await kubectl.run("doctor")).out
        kubectl.rules.append({"to": [{"ipBlock": {"cidr": "010.0.0.0/8"}}]})
        assert "not checked: an object cannot be parsed" in (await kubectl.run("doctor")).out


@pytest.mark.parametrize("fields", [{"f:spec": {}}, {'v:["a"]': {}}], ids=["plain", "brackets"])
@pytest.mark.parametrize("layout", [{"separators": (",", ":")}, {"indent": 2}], ids=str)
@pytest.mark.parametrize("count", [None, 0, 2])
def test_a_list_yields_its_objects_with_all_that_the_check_reads(
    monkeypatch, count, layout, fields
):
    annotations = {"applied": '{"a":1,"managedFields":[{}]},"items":[1]'}
    metadata = {"annotations": annotations, "managedFields": [{"fieldsV1": fields}]}
    items = None if count is None else [{"metadata": metadata, "spec": {"a": [{}]}}] * count
    text = json.dumps({"metadata": {}, "items": items}, **layout)
    monkeypatch.setattr(policy_check, "kubectl", lambda *_: text)
    found = [(o["metadata"]["annotations"], o["spec"]) for o in policy_check._objects("", "pods")]
    assert found == [(annotations, {"a": [{}]})] * (count or 0)


@pytest.mark.extended
@in_virtual_time
async def test_doctor_prints_no_egress_rule_if_the_aws_cni_enforces_it(folder, capsys, monkeypatch):
    async with cart_in_mesa(folder, capsys, THREE) as agents:
        kubectl = Kubectl(agents, monkeypatch)
        await agents.settle()
        kubectl.policy_endpoints = []
        assert NAMED in (await kubectl.run("doctor")).out
        kubectl.policy_endpoints = [{"metadata": {"name": "out-abcde"}}]
        out = (await kubectl.run("doctor")).out
        assert ("ipBlock" in out, "admit its ClusterIP" in out) == (False, True)


@pytest.mark.extended
@pytest.mark.parametrize("words", slow_after_first(COMMANDS.values()), ids=COMMANDS)
@in_virtual_time
async def test_a_command_names_the_policy_kinds_that_it_did_not_read(
    folder, capsys, monkeypatch, words
):
    async with cart_in_mesa(folder, capsys, THREE) as agents:
        kubectl = Kubectl(agents, monkeypatch)
        kubectl.rules = [{}]
        await agents.settle()
        kubectl.served = {"cilium.io/v1alpha1": ["tracingpolicies"], "metrics.k8s.io/v1": None}
        assert "were not read" not in (await kubectl.run(*words)).out
        kubectl.served |= {"cilium.io/v2": ["ciliumnetworkpolicies"], "projectcalico.org/v3": None}
        kinds = [
            "ciliumnetworkpolicies.cilium.io",
            "globalnetworkpolicies.projectcalico.org",
            "networkpolicies.projectcalico.org",
        ]
        done = await kubectl.run(*words)
        assert (done.status, ", ".join(kinds) in done.out) == (0, True), done.out
        assert "destination.services" in done.out
        report = (await kubectl.run(*words, "-o", "json")).document["network_policies"]
        assert report["unread_kinds"] == kinds
        kubectl.denied = "apis"
        assert "API discovery failed" in (await kubectl.run(*words)).out


def cilium_policy(name, **spec):
    return {"metadata": {"namespace": "shop", "name": name}, "spec": spec}


@pytest.mark.extended
@pytest.mark.parametrize("command", slow_after_first(["doctor", "explain"]))
@in_virtual_time
async def test_cilium_policies_are_named_if_they_restrict_egress(
    folder, capsys, monkeypatch, command
):
    async def output_with(*policies):
        kubectl.objects = {"ciliumnetworkpolicies": list(policies)}
        return " ".join((await kubectl.run(*COMMANDS[command])).out.split())

    async with cart_in_mesa(folder, capsys, THREE) as agents:
        kubectl = Kubectl(agents, monkeypatch)
        kubectl.rules = [{}]
        kubectl.served = {"cilium.io/v2": ["ciliumnetworkpolicies"]}
        await agents.settle()
        assert "ilium" not in await output_with()
        to_cart = {"toServices": [{"k8sService": {"serviceName": "cart", "namespace": "shop"}}]}
        to_dns = {"toServices": [{"k8sService": {"serviceName": "dns", "namespace": "system"}}]}
        warning = "CiliumNetworkPolicy shop/out admits shop/cart by toServices"
        assert warning in await output_with(cilium_policy("out", egress=[to_dns, to_cart]))
        for rules in ([to_dns], [to_cart, {"toCIDR": ["10.0.0.0/8"]}]):
            out = await output_with(cilium_policy("out", egress=rules), cilium_policy("in"))
            assert "the egress rules of CiliumNetworkPolicy shop/out" in out
            assert ("by toServices" in out, "shop/in" in out) == (False, False)
        # Policies add up for the pods that both select.
        web, other = ({"matchLabels": {"app": app}} for app in ("web", "other"))
        restricting = cilium_policy("out", egress=[to_cart], endpointSelector=web)
        for selector, warns in [(web, False), ({}, False), (other, True)]:
            remote = [{"toCIDR": ["10.0.0.0/8"]}]
            admitting = cilium_policy("remote", egress=remote, endpointSelector=selector)
            assert (warning in await output_with(restricting, admitting)) == warns, selector


@pytest.mark.extended
@pytest.mark.parametrize("fails", slow_after_first(["from the start", "later"]))
@in_virtual_time
async def test_an_ingress_rule_for_remote_pods_ends_the_warning_only_once_their_probes_pass(
    folder, capsys, monkeypatch, fails
):
    async def closed():
        report = (await kubectl.run("doctor", "-o", "json")).document["network_policies"]
        return [(row["service"], row["clusters"]) for row in report["closed"]]

    async with cart_in_mesa(folder, capsys, THREE) as agents:
        kubectl = Kubectl(agents, monkeypatch)
        agents.overrides["mesa"] = {"probes": {"enabled": True}}
        agents.deploy("fjord")
        address = agents.addresses("fjord", "cart")[0]
        rules = [{"from": [block("10.2.0.0/16"), block("10.3.0.0/16")]}]
        kubectl.objects = {
            "networkpolicies": [policy("shop/in", ingress=rules, app="cart")],
            "pods": [pod("shop/cart-0", address, app="cart")],
        }
        agents.unaffected.add("fjord")
        if fails == "later":
            await agents.settle(15)
            assert await closed() == []
        agents.dropped.add(address)  # Mesa's clients arrive from their nodes.
        await agents.settle(45)
        assert await closed() == [("shop/cart", ["mesa"])]
        assert "an ipBlock for the nodes" in (await kubectl.run("doctor", "-o", "wide")).out
        agents.dropped.clear()
        await agents.settle(45)
        assert await closed() == []
