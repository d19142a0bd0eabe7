"""Which nodes a placement excludes. An end-to-end test gives the same cases to Kubernetes."""

import pytest

from replicator.dataplane.connections.placement import excludes
from tests.replicator.dataplane.connections.placement_cases import (
    CASES,
    NODES,
    node,
)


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
