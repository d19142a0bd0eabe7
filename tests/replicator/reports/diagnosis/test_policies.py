"""The NetworkPolicy check on written objects. An e2e test compares it with a real enforcer."""

import json

import pytest

from replicator.reports.diagnosis.policies.check import check
from testbed.policy_objects import (
    block,
    endpoint_slice,
    policy,
    service,
    to_namespace,
)
from tests.replicator.reports.diagnosis.policy_objects import (
    SHOP,
    WEST,
    Cluster,
    egress,
    expression,
    ports,
)


def test_a_rule_for_a_namespace_is_named_with_a_rule_that_clears_it():
    cluster = Cluster(egress(name="deny"), egress(SHOP))
    [row] = cluster.blocking()
    assert row[:6] == ("front/out", ("front/web-0",), 1, ("shop/cart",), (), ("west",))
    assert row.rule == {"to": [block("10.2.0.0/22")], "ports": [{"protocol": "TCP", "port": 8080}]}
    assert json.loads(row.finding().cure.partition("front/out: ")[2]) == row.rule
    assert Cluster(egress(SHOP, row.rule)).named() == []
    assert Cluster(egress(SHOP), egress(row.rule, name="remote")).named() == []


@pytest.mark.parametrize(
    ("rule", "covers"),
    [
        ({}, True),
        ({"to": [], "ports": []}, True),
        (ports(8080), True),
        (ports(8081), False),
        (ports({"protocol": "TCP"}), True),
        (ports({"protocol": "UDP", "port": 8080}), False),
        (ports({"port": 8000, "endPort": 8080}), True),
        (ports({"port": 8080, "endPort": 9000}), True),
        (ports({"port": 8000, "endPort": 8079}), False),
        (ports({"port": 8081, "endPort": 9000}), False),
        ({"to": [WEST]}, True),
        ({"to": [WEST]} | ports("api"), False),
        ({"to": [block("10.2.0.0/24")]}, False),
        ({"to": [block("10.2.0.0/24"), block("10.2.3.7/32")]}, True),
        ({"to": [block("10.2.0.0/16", "10.2.3.7/32")]}, False),
        ({"to": [block("10.2.0.0/16", "10.2.3.8/32")]}, True),
        ({"to": [block("10.2.0.0/16", "10.2.3.0/24"), block("10.2.3.0/24")]}, True),
        ({"to": [block("::/0")]}, False),
        ({"to": [{"namespaceSelector": {}}]}, False),
    ],
    ids=str,
)
def test_a_second_policy_clears_the_warning_only_if_it_admits_every_remote_endpoint(rule, covers):
    named = Cluster(egress(SHOP), egress(rule, name="second")).named()
    assert ("front/out" not in named) == covers


@pytest.mark.parametrize(
    ("rule", "is_client"),
    [
        ({"to": [to_namespace("shop", app="cart")]}, True),
        ({"to": [to_namespace("shop", app="pay")]}, False),
        ({"to": [to_namespace("front")]}, False),
        ({"to": [{"podSelector": {}}]}, False),
        ({"to": [{"namespaceSelector": {}}]}, True),
        ({"to": [{"namespaceSelector": expression("team", "In", "b", "c")}]}, True),
        ({"to": [{"namespaceSelector": expression("team", "NotIn", "b")}]}, False),
        ({"to": [{"namespaceSelector": expression("tier", "NotIn", "b")}]}, True),
        ({"to": [{"namespaceSelector": expression("team", "Exists")}]}, True),
        ({"to": [{"namespaceSelector": expression("team", "DoesNotExist")}]}, False),
        (SHOP | ports(8080), True),
        (SHOP | ports(80), False),
        (SHOP | ports({"protocol": "UDP", "port": 8080}), False),
        ({"to": [block("10.1.0.0/16")]}, True),
        ({"to": [block("10.1.0.5/32", "10.1.0.5/32"), block("10.9.0.0/16")]}, False),
        ({"to": [block("0.0.0.0/0", "10.0.0.0/8")]}, False),
    ],
    ids=str,
)
@pytest.mark.parametrize("has_pods", [True, False])
def test_a_pod_is_a_client_only_if_it_may_reach_the_local_pods(rule, is_client, has_pods):
    cluster = Cluster(egress(rule))
    assert bool((cluster if has_pods else cluster.without_local_pods()).named()) == is_client


@pytest.mark.parametrize(("name", "is_client"), [("api", True), ("http", False)])
def test_a_named_port_is_that_of_the_container_and_never_matches_a_remote_pod(name, is_client):
    cluster = Cluster(egress(ports(name)))
    assert bool(cluster.named()) == is_client
    cluster["services"] = [service("shop/cart", "api")]
    assert bool(cluster.without_local_pods().named()) == is_client


@pytest.mark.parametrize(
    ("rules", "is_client"),
    [
        ([], False),
        ([{}], True),
        ([{"from": [to_namespace("front")]}], True),
        ([{"from": [to_namespace("front")]} | ports("api")], True),
        ([{"from": [to_namespace("front")]} | ports(9090)], False),
        ([{"from": [{"podSelector": {}}]}], False),
        ([{"from": [{"podSelector": {}}]}, {"from": [block("10.1.0.0/24")]}], True),
        ([{"from": [block("10.1.0.0/16", "10.1.0.5/32")]}], False),
    ],
    ids=str,
)
def test_a_pod_that_the_local_pods_do_not_admit_is_no_client(rules, is_client):
    assert bool(Cluster(egress(SHOP), policy("shop/in", ingress=rules)).named()) == is_client


def test_default_deny_does_not_hide_the_clients_of_a_service_that_runs_only_elsewhere():
    cluster = Cluster(egress(SHOP), policy("shop/deny", ingress=[])).without_local_pods()
    assert cluster.named() == ["front/out"]
    cluster["networkpolicies"].append(policy("shop/in", ingress=[{"from": [WEST]}], app="cart"))
    assert cluster.named() == []


def test_a_service_without_local_pods_has_the_labels_of_its_backend():
    cluster = Cluster(egress({"to": [to_namespace("shop", app="pods")]})).without_local_pods()
    cluster["services"] = [service("shop/cart", backend="pods"), service("shop/pods")]
    del cluster["services"][0]["spec"]["selector"]
    assert cluster.named() == ["front/out"]


@pytest.mark.parametrize(
    "change",
    [
        {"spec": {"hostNetwork": True}},
        {"status": {"phase": "Succeeded"}},
        {"metadata": {"labels": {"replicator.dev/agent": "true"}}},
        {"status": {"podIPs": [{"ip": "fd00::5"}]}},
    ],
    ids=str,
)
def test_a_pod_that_cannot_call_the_service_is_no_client(change):
    cluster = Cluster(egress(SHOP))
    for part, fields in change.items():
        cluster["pods"][0][part] |= fields
    assert cluster.named() == []


def test_a_policy_restricts_only_its_own_pods_and_directions():
    assert Cluster(policy("front/out", egress=[SHOP], app="other")).named() == []
    ignored = egress(SHOP)
    ignored["spec"]["policyTypes"] = ["Ingress"]
    assert Cluster(ignored).named() == []
    del ignored["spec"]["policyTypes"]
    assert Cluster(ignored).named() == ["front/out"]


def test_a_local_endpoint_on_a_host_is_reached_only_by_its_address():
    cluster = Cluster(egress(SHOP), egress({"to": [block("172.18.1.0/24")]}, name="hosts"))
    cluster["endpointslices"][0] = endpoint_slice("shop/cart", ["172.18.1.4"])
    assert cluster.named() == ["front/hosts"]


def test_behind_node_ports_the_rule_has_the_nodes_and_the_node_port():
    cluster = Cluster(egress(SHOP, {"to": [block("172.18.0.0/16")]} | ports(8080)))
    remote = endpoint_slice("shop/cart", ["172.18.2.4"], source="west", port=30080, ready=True)
    cluster["endpointslices"][1] = remote
    [row] = cluster.blocking()
    port = {"protocol": "TCP", "port": 30080}
    assert row.rule == {"to": [block("172.18.2.0/24")], "ports": [port]}
    assert "connections to shop/cart already fail" in row.finding().message


def test_many_node_ports_become_one_range():
    cluster = Cluster(egress(SHOP)).without_local_pods()
    cluster["endpointslices"] = []
    for count, listed in ((16, 16), (17, 1)):
        cluster["endpointslices"] = [
            endpoint_slice(f"shop/s{n}", ["172.18.2.4"], source="west", port=30000 + 2 * n)
            for n in range(count)
        ]
        [row] = cluster.blocking()
        assert len(row.rule["ports"]) == listed
    assert row.rule["ports"] == [{"protocol": "TCP", "port": 30000, "endPort": 30032}]


@pytest.mark.parametrize(
    ("addresses", "networks", "cidrs"),
    [
        (["10.2.0.7"], {"west": ["10.9.0.0/16", "10.2.0.0/15"]}, ["10.2.0.0/15"]),
        (["10.2.0.7"], {"west": ["10.0.0.0/8"], "*": ["10.2.0.0/16"]}, ["10.2.0.0/24"]),
        (["10.2.0.7", "10.7.0.7"], {}, ["10.2.0.0/24", "10.7.0.0/24"]),
        (["10.1.2.7", "10.1.4.7"], {}, ["10.1.2.0/23", "10.1.4.0/22"]),
        (["93.184.0.7", "93.184.0.9"], {}, ["93.184.0.7/32", "93.184.0.9/32"]),
    ],
)
def test_the_rule_outlasts_a_rollout_but_admits_no_local_pod_or_stranger(
    addresses, networks, cidrs
):
    cluster = Cluster(egress(SHOP))
    cluster["endpointslices"][1] = endpoint_slice("shop/cart", addresses, source="west")
    assert cluster.blocking(networks)[0].rule["to"] == list(map(block, cidrs))


def test_each_address_family_needs_its_own_block():
    cluster = Cluster(egress(SHOP, {"to": [WEST]}))
    cluster["pods"][0]["status"]["podIPs"].append({"ip": "fd01::5"})
    cluster["endpointslices"].append(endpoint_slice("shop/cart", ["fd02::7"], source="west"))
    assert cluster.blocking()[0].rule["to"] == [block("fd02::/64")]


def test_a_headless_service_without_ports_gets_a_rule_without_ports():
    cluster = Cluster(egress(SHOP))
    for one in cluster["endpointslices"]:
        one["ports"] = None
    assert cluster.blocking()[0].rule == {"to": [block("10.2.0.0/22")]}


def test_standby_endpoints_that_a_slice_omits_are_checked():
    cluster = Cluster(egress(SHOP))
    remote = cluster["endpointslices"][1]
    remote["metadata"]["annotations"] = {"replicator.dev/omitted": json.dumps(remote["endpoints"])}
    remote["endpoints"] = None
    assert cluster.named() == ["front/out"]


def test_another_importers_slice_is_not_checked():
    cluster = Cluster(egress(SHOP))
    cluster["endpointslices"][1]["metadata"]["labels"] |= {
        "endpointslice.kubernetes.io/managed-by": "another-importer"
    }
    assert cluster.named() == []


@pytest.mark.parametrize(("order", "is_named"), [("north", False), ("north,*", True)])
@pytest.mark.parametrize("owner", ["services", "serviceimports"])
def test_a_cluster_that_the_failover_list_excludes_may_be_blocked(owner, order, is_named):
    cluster = Cluster(egress(SHOP))
    cluster[owner] = [service("shop/cart", failover=order)]
    if owner == "serviceimports":
        cluster["endpointslices"][1]["metadata"]["labels"] |= {
            "kubernetes.io/service-name": "derived-0123456789",
            "multicluster.kubernetes.io/service-name": "cart",
        }
    assert bool(cluster.named()) == is_named


def test_a_scope_limits_the_services_and_clusters():
    cluster = Cluster(egress(SHOP, {"to": [WEST]}))
    cluster["endpointslices"].append(endpoint_slice("shop/cart", ["10.3.0.7"], source="north"))
    assert cluster.blocking(scope={("shop/cart", "north")})[0].clusters == ("north",)
    assert cluster.blocking(scope={("shop/cart", "west")}) == ()
    assert cluster.blocking(scope={("shop/pay", "north")}) == ()


def test_without_an_egress_policy_nothing_else_is_listed():
    objects = {"networkpolicies": [policy("shop/in", ingress=[])]}
    assert not check("east", objects.__getitem__, {}).restricts_egress


def test_only_five_policies_are_described_unless_all_are_requested():
    cluster = Cluster(*(egress(SHOP, name=f"p{number}") for number in range(7)))
    report = check("east", cluster.__getitem__, {})
    *described, rest = report.findings()
    assert (len(described), len(list(report.findings(complete=True)))) == (5, 7)
    assert rest.message.endswith("front/p5, front/p6")
    assert len(report.to_json()["blocking"]) == 7
