"""Each printed rule or policy admits the blocked traffic, and changes no other connection."""

import json
from itertools import product
from random import Random

import pytest

from replicator.reports.diagnosis.policies.check import check
from testbed.policy_objects import block, endpoint_slice, pod, policy, service, to_namespace
from testbed.policy_oracle import allows
from tests.replicator.reports.diagnosis.policy_objects import (
    SHOP,
    WEST,
    Cluster,
    egress,
    expression,
    ports,
)

APPS = {"web": 80, "job": 9000, "db": 5432, "cart": 50051}
REMOTE, STRANGER = "10.2.0.7", "10.9.0.7"
FRONT = {"from": [to_namespace("front")]}
PUBLISHED = [("east", "shop/cart", "10.1.1.5"), ("west", "shop/cart", REMOTE)]


def follow(cluster, rows):
    """Apply the JSON at the end of each warning's advice."""
    by_name = {"{namespace}/{name}".format(**p["metadata"]): p for p in cluster["networkpolicies"]}
    for row in rows:
        advice, _, rest = row.finding().cure.partition(": {")
        printed = json.loads("{" + rest)
        if advice.endswith("create this policy"):
            by_name["{namespace}/{name}".format(**printed["metadata"])] = printed
        else:
            by_name[advice.split()[-1]]["spec"]["egress"].append(printed)
    cluster["networkpolicies"] = list(by_name.values())


def connections(cluster):
    ends = {one["metadata"]["name"]: one for one in cluster["pods"]}
    ends |= {REMOTE: REMOTE, STRANGER: STRANGER}
    return {
        (source, target, port)
        for source, target, port in product(ends, ends, [*APPS.values(), 6379])
        if allows(cluster["networkpolicies"], ends[source], ends[target], port)
    }


def shop(*policies):
    """Return a cluster with one pod of each app, which west runs too."""
    cluster = Cluster(*policies)
    cluster.update(pods=[], services=[], endpointslices=[])
    for host, (app, port) in enumerate(APPS.items(), 1):
        key, address = f"shop/{app}", f"10.1.0.{host}"
        cluster["pods"].append(pod(key, address, ports={app: port}, app=app))
        cluster["services"].append(service(key, port))
        cluster["endpointslices"] += [
            endpoint_slice(key, [address], port=port),
            endpoint_slice(key, [REMOTE], source="west", port=port),
        ]
    return cluster


def random_policies(seed):
    rng = Random(seed)

    def selector():
        some = expression("app", rng.choice(["In", "NotIn"]), *rng.sample(list(APPS), 2))
        return rng.choice([{}, some])

    def rule(key):
        peer = WEST if rng.random() < 0.2 else {"podSelector": selector()}
        return {key: [peer]} | ports(*rng.sample([*APPS, *APPS.values()], rng.choice([0, 0, 3])))

    for number, (kind, key) in enumerate([("egress", "to"), ("ingress", "from")] * 2):
        made = policy(f"shop/p{number}", **{kind: [rule(key) for _ in range(rng.randint(0, 2))]})
        made["spec"]["podSelector"] = selector()
        yield made


@pytest.mark.extended
def test_the_egress_fix_gives_each_pod_exactly_the_remote_ports_that_it_reaches_locally():
    separate = 0
    for seed in range(40):
        cluster = shop(*random_policies(seed))
        before, rows = connections(cluster), cluster.blocking()
        needed = {(pod, REMOTE, n) for pod, app, n in before if pod in APPS and APPS.get(app) == n}
        follow(cluster, rows)
        assert (connections(cluster), cluster.blocking()) == (before | needed, ()), seed
        separate += any(row.manifest for row in rows)
    assert separate


def closed(cluster, published=PUBLISHED, **options):
    return check("east", cluster.__getitem__, {}, published=published, **options).closed


@pytest.mark.extended
def test_the_ingress_fix_admits_the_remote_cluster_to_exactly_the_exported_ports():
    published = [*PUBLISHED, ("east", "shop/db", "10.1.0.3")]
    needed = {(REMOTE, app, APPS[app]) for app in ("cart", "db")}
    for seed in range(40):
        cluster = shop(*random_policies(seed))
        before, rows = connections(cluster), closed(cluster, published)
        assert {row.service for row in rows} == {f"shop/{app}" for _, app, _ in needed - before}
        follow(cluster, rows)
        assert (connections(cluster), closed(cluster, published)) == (before | needed, ()), seed


def test_a_pod_that_no_lasting_label_sets_apart_is_named_as_gaining_access():
    cluster = Cluster(egress(SHOP), policy("shop/in", ingress=[{"from": [block("10.1.0.5/32")]}]))
    cluster["pods"].append(pod("front/web-1", "10.1.0.6", app="web"))
    cluster["pods"][0]["metadata"]["labels"]["pod-template-hash"] = "abc"
    [row] = cluster.blocking()
    assert "also for 1 other pod (front/web-1)" in row.finding().cure


def test_many_pod_ports_are_listed_one_by_one():
    cluster, numbers = Cluster(egress(SHOP)), [*range(80, 96), 50051]
    cluster["endpointslices"] = [
        endpoint_slice(f"shop/s{n}", [REMOTE], source="west", port=n) for n in numbers
    ]
    [row] = cluster.blocking()
    assert row.rule["ports"] == [{"protocol": "TCP", "port": n} for n in numbers]


@pytest.mark.parametrize(("port", "warns"), [(7000, False), (53, True), ("gossip", True)])
def test_a_service_without_ports_needs_a_numbered_port_other_than_dns(port, warns):
    cluster = Cluster(egress(SHOP, {"to": [WEST]} | ports(port)))
    for one in cluster["endpointslices"]:
        one["ports"] = None
    assert bool(cluster.named()) == warns


@pytest.mark.parametrize(
    "policies",
    [
        [egress({"to": [to_namespace("shop", tier="backend")]})],
        [egress(SHOP | ports("api"))],
        [egress(SHOP), policy("shop/in", ingress=[FRONT | ports("api")])],
        [
            egress(SHOP),
            policy("shop/metrics", ingress=[{"from": [to_namespace("monitoring")]}]),
            policy("shop/in", ingress=[FRONT], tier="backend"),
        ],
    ],
    ids=["label", "port-name", "ingress-port-name", "ingress-label"],
)
def test_the_warning_outlasts_the_local_pods_whose_labels_or_ports_decide(policies):
    cluster = Cluster(*policies)
    cluster["pods"][1]["metadata"]["labels"]["tier"] = "backend"
    [before] = cluster.blocking()
    [after] = cluster.without_local_pods().blocking()
    assert ("may block" in str(before.finding()), "may block" in str(after.finding())) == (
        False,
        True,
    )
    assert after.rule == before.rule


def test_the_warning_outlasts_the_local_pods_of_a_named_target_port_behind_node_ports():
    cluster = Cluster(egress(SHOP | ports(8080)), egress(SHOP | ports(53), name="dns"))
    cluster["services"] = [service("shop/cart", "api")]
    cluster["endpointslices"][1]["ports"][0]["port"] = 30080
    assert cluster.without_local_pods().named() == ["front/out"]


@pytest.mark.parametrize(("last", "warns"), [("west", True), ("all", True), ("north", False)])
def test_an_invalid_failover_list_is_judged_by_its_last_valid_value(last, warns):
    cluster = Cluster(egress(SHOP))
    cluster["services"] = [service("shop/cart", failover="west;north")]
    record = {"replicator.dev/last-valid": json.dumps({"replicator.dev/failover": last})}
    cluster["endpointslices"][1]["metadata"]["annotations"] = record
    assert bool(cluster.named()) == warns


@pytest.mark.parametrize(
    ("peer", "direct", "behind_node_ports"),
    [
        (WEST, [], []),
        (block("0.0.0.0/0"), [], []),
        ({"namespaceSelector": {}}, [True], [True]),
        (block("10.1.0.0/16"), [True], [True]),
        (block("10.0.0.0/8", "10.2.0.0/16"), [True], [True]),
        (block("::/0"), [True], [True]),
        (block("172.18.2.0/24"), [False], []),
    ],
    ids=str,
)
def test_an_ingress_block_must_be_able_to_contain_remote_clients(peer, direct, behind_node_ports):
    cluster = Cluster(policy("shop/in", ingress=[{"from": [peer]}]))
    assert [row.certain for row in closed(cluster)] == direct
    rows = closed(cluster, behind_node_ports=True)
    assert [row.certain and not row.manifest for row in rows] == behind_node_ports


def test_ingress_is_checked_at_the_backend_and_without_any_remote_endpoint():
    cluster = Cluster(policy("shop/in", ingress=[FRONT]))
    cluster["services"].append(service("shop/front", backend="cart"))
    del cluster["services"][1]["spec"]["selector"]
    [row] = closed(cluster, [("east", "shop/front", "10.1.1.5")])
    assert "admits no pod of other clusters to shop/front on 8080/TCP" in row.finding().message


@pytest.mark.parametrize(("exports", "refused"), [("shop/cart", [("north",)]), ("shop/pay", [])])
def test_a_cluster_that_ingress_leaves_out_is_named_if_it_runs_the_service(exports, refused):
    cluster = Cluster(policy("shop/in", ingress=[{"from": [WEST]}]))
    rows = closed(cluster, [*PUBLISHED, ("north", exports, "10.3.0.7")])
    assert [row.clusters for row in rows] == refused


def test_a_rule_for_the_clusters_dns_makes_no_client_of_a_service_without_pods():
    dns = {"namespaceSelector": {}, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}}
    assert Cluster(egress({"to": [dns]})).without_local_pods().named() == []
