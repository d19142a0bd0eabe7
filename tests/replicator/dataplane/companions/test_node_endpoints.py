"""Node addresses, and the incremental mapping from pods to node endpoints."""

import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusters.model import Endpoints, Port
from clusters.reading.objects import order_of
from replicator.dataplane.companions.node_endpoints import SETTLE_SECONDS, NodeEndpoints
from replicator.dataplane.companions.nodes import Nodes
from tests.support.companion_harness import CONDITIONS, node

PORTS = {("http", "TCP"): Port("http", 30080), ("dns", "UDP"): Port("dns", 30053, "UDP")}
HTTP = [{"name": "http", "port": 8080}]
BOTH = [*HTTP, {"name": "dns", "port": 53, "protocol": "UDP"}]
RANK = ["unready", "draining", "ready"]


def nodes_of(count):
    nodes = Nodes(external=False)
    nodes.replace_all(node(f"n{n}", f"172.18.{n // 250}.{n % 250 + 1}") for n in range(count))
    return nodes


def slice_of(pods, ports=HTTP):
    entries = [
        {"addresses": [f"10.1.0.{number}"], "nodeName": name, "conditions": CONDITIONS[state]}
        for number, (name, state) in enumerate(pods)
    ]
    return {"addressType": "IPv4", "ports": ports, "endpoints": entries}


def states(endpoints):
    names = {tuple(values.values()): name for name, values in CONDITIONS.items()}
    return {one.node: names[one.ready, one.serving, one.terminating] for one in endpoints}


def tracking(*pods):
    tracker = NodeEndpoints(nodes_of(3).by_name)
    tracker.slice_changed("a", slice_of(pods))
    tracker.endpoints(PORTS, 0, settle=0)
    return tracker


@pytest.mark.parametrize(
    ("manifest", "addresses", "public"),
    [
        (node("n", "fe80::1", "FD00::1", "10.0.0.1", "10.0.0.2"), {"fd00::1", "10.0.0.1"}, None),
        (node("n", "10.0.0.1", override="100.64.0.1, fd7a::1"), {"100.64.0.1", "fd7a::1"}, None),
        (node("n", "10.0.0.1", override="10.1.0.1,10.1.0.2"), set(), None),
        (node("n", "10.0.0.1", override="169.254.0.9"), set(), None),
        (node("n", "10.0.0.1", override=""), set(), None),
        (node("n", "10.0.0.1", override="8.8.4.4"), {"8.8.4.4"}, "8.8.4.4"),
        (node("n", "8.8.4.4", override="10.0.0.1"), {"10.0.0.1"}, "8.8.4.4"),
        (node("n", "2600:1f14::1"), {"2600:1f14::1"}, "2600:1f14::1"),
        (node("n", "192.168.0.1", kind="ExternalIP"), set(), None),
        (node("n", "203.0.113.1", kind="ExternalIP"), set(), "203.0.113.1"),
    ],
)
def test_node_address_is_selected_and_classified_as_public_or_private(manifest, addresses, public):
    nodes = Nodes(external=False)
    nodes.update("n", manifest)
    found = nodes.by_name["n"]
    assert (set(found.addresses.values()), found.public) == (addresses, public)
    assert bool(found.fault) == (not addresses)


def test_node_heartbeat_is_not_reported_as_a_change():
    nodes, manifest = Nodes(external=False), node("n", "10.0.0.1", cidr="10.244.0.0/24")
    assert nodes.update("n", manifest)
    test = nodes.in_pod_cidr
    manifest["status"]["conditions"] = [{"type": "Ready", "lastHeartbeatTime": "later"}]
    assert not nodes.update("n", manifest)
    assert not nodes.replace_all([manifest])
    assert nodes.in_pod_cidr is test
    assert [test(one) for one in ("10.244.0.9", "10.244.1.9", "fd00::1")] == [True, False, False]
    assert nodes.replace_all([node("m", cidr="invalid")]) == {"m", "n"}
    assert not nodes.in_pod_cidr("10.244.0.9")


PODS = st.lists(st.tuples(st.sampled_from(["n0", "n1", "n2", "gone"]), st.sampled_from(RANK)))


@pytest.mark.extended
@given(st.lists(st.tuples(st.sampled_from("abc"), st.none() | PODS)))
def test_each_node_has_the_conditions_of_its_healthiest_pod_after_any_slice_changes(history):
    tracker, slices, before = NodeEndpoints(nodes_of(3).by_name), {}, Endpoints()
    for name, pods in history:
        slices[name] = pods or []
        tracker.slice_changed(name, None if pods is None else slice_of(pods))
        every = sorted(
            (pod for some in slices.values() for pod in some), key=lambda p: RANK.index(p[1])
        )
        after = tracker.endpoints(PORTS, 0, settle=0)
        assert states(after) == {host: state for host, state in every if host != "gone"}
        assert list(after) == sorted(after, key=order_of)
        removed, added = after.changes_since(before)
        assert set(before) - set(removed) | set(added) == set(after)
        before = after


def test_the_last_ready_node_stays_ready_until_a_new_ready_node_is_published():
    tracker = tracking(("n0", "ready"))
    tracker.slice_changed("a", slice_of([("n0", "draining"), ("n1", "ready")]))
    assert states(tracker.endpoints(PORTS, 10)) == {"n0": "ready"}
    assert tracker.due == 10 + SETTLE_SECONDS
    assert states(tracker.endpoints(PORTS, tracker.due)) == {"n0": "draining", "n1": "ready"}


@pytest.mark.parametrize(
    ("pods", "wanted"),
    [
        ([("n0", "unready"), ("n1", "ready")], {"n0": "unready", "n1": "ready"}),
        ([("n1", "ready")], {"n1": "ready"}),
        ([("n0", "draining")], {"n0": "draining"}),
        ([("n0", "draining"), ("n0", "ready")], {"n0": "ready"}),
    ],
)
def test_a_node_change_is_published_at_once_unless_it_drains_while_a_new_node_is_pending(
    pods, wanted
):
    tracker = tracking(("n0", "ready"))
    tracker.slice_changed("a", slice_of(pods))
    assert states(tracker.endpoints(PORTS, 10)) == wanted


def test_a_node_port_that_only_unready_pods_have_is_not_ready_while_other_ports_are():
    tracker = tracking(("n0", "ready"))
    tracker.slice_changed("b", slice_of([("n0", "unready")], BOTH))
    found = {(one.ready, *(port.port for port in one.ports)) for one in tracker.endpoints(PORTS, 0)}
    assert found == {(True, 30080), (False, 30053)}


def test_two_nodes_with_one_address_make_one_endpoint():
    nodes = nodes_of(2)
    tracker = NodeEndpoints(nodes.by_name)
    broken = {"addresses": ["10.1.0.9"], "nodeName": "n0", "conditions": "bad"}
    manifest = slice_of([("n0", "unready"), ("n1", "ready")])
    tracker.slice_changed("a", manifest | {"endpoints": [*manifest["endpoints"], broken, None]})
    assert tracker.nodes_changed(nodes.update("n1", node("n1", "172.18.0.1", zone="b")))
    [one] = tracker.endpoints(PORTS, 0, settle=0)
    assert (one.address, one.ready, one.zone) == ("172.18.0.1", True, "b")


def calls_for_one_changed_pod(count):
    tracker = NodeEndpoints(nodes_of(count).by_name)
    pods = [(f"n{number}", "ready") for number in range(count)]
    for start in range(0, count, 100):
        tracker.slice_changed(str(start), slice_of(pods[start : start + 100]))
    before, calls = tracker.endpoints(PORTS, 0, settle=0), []
    changed, former = slice_of([("n0", "unready"), *pods[1:100]]), sys.getprofile()
    sys.setprofile(lambda *_: calls.append(None))
    try:
        tracker.slice_changed("0", changed)
        removed, added = tracker.endpoints(PORTS, 1).changes_since(before)
    finally:
        sys.setprofile(former)
    assert len(removed) == len(added) == 1
    return len(calls)


@pytest.mark.slow
def test_one_changed_pod_of_5000_takes_no_more_calls_than_one_of_500():
    calls_for_one_changed_pod(100)  # fills caches
    assert calls_for_one_changed_pod(5000) <= calls_for_one_changed_pod(500)
