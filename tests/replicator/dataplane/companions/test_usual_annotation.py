"""New Nodes wait for the address annotation only where most Nodes have it."""

import pytest

from replicator.dataplane.companions.nodes import Nodes
from tests.support.companion_harness import node

CONTROL_PLANE = "node-role.kubernetes.io/control-plane"


def server(number, taints, override=None):
    manifest = node(f"n{number}", f"172.18.0.{number}", override=override)
    manifest["metadata"]["labels"] = {CONTROL_PLANE: ""}
    return manifest | {"spec": {"taints": taints}}


def put(nodes, numbers, *, annotated):
    for number in numbers:
        override = f"100.64.0.{number}" if annotated else None
        nodes.update(f"n{number}", node(f"n{number}", f"172.18.0.{number}", override=override))


def delete(nodes, numbers):
    for number in numbers:
        nodes.update(f"n{number}", None)


def published(nodes):
    return {int(name[1:]) for name, indexed in nodes.by_name.items() if indexed.addresses}


def six_nodes(annotated, exempt=None):
    nodes = Nodes(external=False)
    put(nodes, range(1, annotated + 1), annotated=True)
    put(nodes, range(annotated + 1, 7), annotated=False)
    nodes.begin(exempt, was_publishing=exempt is not None)
    return nodes


@pytest.mark.parametrize(("annotated", "count"), [(0, 6), (1, 6), (3, 6), (4, 4), (5, 5), (6, 6)])
def test_a_first_installation_leaves_out_only_a_minority(annotated, count):
    assert len(published(six_nodes(annotated))) == count


@pytest.mark.parametrize("order", [[1, 2, 3, 4, 5, 6], [6, 5, 4, 3, 2, 1]])
@pytest.mark.parametrize("surge", [0, 1, 6])
@pytest.mark.parametrize(("annotated", "expected"), [(1, set(range(11, 17))), (6, set())])
def test_a_replaced_pool_is_published_unless_it_would_bypass_the_vpn(
    order, surge, annotated, expected
):
    nodes = six_nodes(annotated)
    put(nodes, range(11, 11 + surge), annotated=False)
    delete(nodes, order)
    put(nodes, range(11, 17), annotated=False)
    assert published(nodes) == expected


@pytest.mark.parametrize(("annotated", "is_published"), [(1, True), (3, True), (4, False)])
def test_the_rule_starts_in_the_second_half_of_a_rollout(annotated, is_published):
    nodes = six_nodes(0)
    put(nodes, range(1, annotated + 1), annotated=True)
    put(nodes, [7], annotated=False)
    assert published(nodes) == set(range(1, 8 if is_published else 7))


def test_a_pool_that_was_replaced_by_annotated_nodes_starts_the_rule():
    nodes = six_nodes(0)
    put(nodes, range(11, 17), annotated=True)
    delete(nodes, range(1, 7))
    put(nodes, [17], annotated=False)
    assert published(nodes) == set(range(11, 17))


@pytest.mark.parametrize(("annotated", "is_published"), [(1, True), (4, False)])
def test_a_stored_rule_ends_if_most_nodes_use_their_own_address(annotated, is_published):
    exempt = frozenset(f"n{number}" for number in range(annotated + 1, 7))
    nodes = six_nodes(annotated, exempt)
    put(nodes, [7], annotated=False)
    assert (7 in published(nodes)) == is_published


@pytest.mark.parametrize(("control_plane", "workers"), [(1, 1), (3, 2), (3, 3)])
def test_the_control_plane_does_not_outvote_annotated_workers(control_plane, workers):
    nodes = Nodes(external=False)
    for number in range(21, 21 + control_plane):
        nodes.update(f"n{number}", server(number, [{"key": CONTROL_PLANE, "effect": "NoSchedule"}]))
    put(nodes, range(1, workers + 1), annotated=True)
    nodes.begin(None, was_publishing=True)
    put(nodes, [11], annotated=False)
    assert 11 not in published(nodes)


@pytest.mark.parametrize(
    "taints",
    [
        [],
        [{"key": CONTROL_PLANE, "effect": "PreferNoSchedule"}],
        [{"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}],
    ],
)
def test_one_annotated_server_does_not_outvote_five_that_run_pods(taints):
    nodes = Nodes(external=False)
    for number in range(1, 7):
        nodes.update(f"n{number}", server(number, taints, "100.64.0.1" if number == 1 else None))
    nodes.begin(None, was_publishing=False)
    assert published(nodes) == set(range(1, 7))
