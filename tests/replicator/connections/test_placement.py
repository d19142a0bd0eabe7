"""Which nodes a placement excludes. An end-to-end test gives the same cases to Kubernetes."""

import pytest

from replicator.connections.placement import excludes


def node(name, labels, **taint):
    metadata = {"name": name, "labels": {"kubernetes.io/os": "linux", **labels}}
    return {"metadata": metadata, "spec": {"taints": [taint] if taint else []}}


def term(key, operator, *values, kind="matchExpressions"):
    return {kind: [{"key": key, "operator": operator, "values": list(values)}]}


def requiring(*terms):
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [*terms]}}
    return {"affinity": {"nodeAffinity": required}}


NODES = [
    node("plain", {}, key="spot", effect="PreferNoSchedule"),
    node("web", {"cores": "4"}, key="node.kubernetes.io/disk-pressure", effect="NoSchedule"),
    node("gpu", {"cores": "16"}, key="team", value="ml", effect="NoExecute"),
]
NOT_GPU = term("metadata.name", "NotIn", "gpu", kind="matchFields")
CASES = [
    ({}, set()),
    ({"nodeSelector": {"cores": "4"}}, {"plain", "gpu"}),
    (requiring(term("cores", "In", "4", "8")), {"plain", "gpu"}),
    (requiring(term("cores", "NotIn", "4")), {"web"}),
    (requiring(term("cores", "Exists") | NOT_GPU), {"plain", "gpu"}),
    (requiring(term("cores", "Gt", "4"), term("cores", "DoesNotExist")), {"web"}),
    (requiring(term("cores", "Lt", "16")), {"plain", "gpu"}),
    ({"tolerations": []}, {"gpu"}),
    ({"tolerations": [{"key": "team", "value": "ml"}]}, set()),
    ({"tolerations": [{"key": "team", "value": "web"}]}, {"gpu"}),
    ({"tolerations": [{"operator": "Exists", "effect": "NoSchedule"}]}, {"gpu"}),
]
"""Values under ``nodeAgent``, and the nodes that they exclude."""


@pytest.mark.parametrize(("values", "excluded"), CASES)
def test_a_placement_excludes_the_nodes_that_it_does_not_select_or_tolerate(values, excluded):
    pod_spec = {"tolerations": [{"operator": "Exists"}], **values}
    assert {one["metadata"]["name"] for one in NODES if excludes(pod_spec, one)} == excluded


@pytest.mark.parametrize(
    ("operator", "bound", "value", "tolerated"),
    [
        ("Gt", "900", "1000", True),
        ("Gt", "900", "900", False),
        ("Gt", "900", "95", False),
        ("Lt", "900", "95", True),
        ("Lt", "900", "900", False),
        ("Lt", "900", "low", False),
    ],
)
def test_gt_and_lt_tolerations_compare_numerically(operator, bound, value, tolerated):
    pod_spec = {"tolerations": [{"key": "sla", "operator": operator, "value": bound}]}
    tainted = node("spot", {}, key="sla", value=value, effect="NoSchedule")
    assert excludes(pod_spec, tainted) is not tolerated
