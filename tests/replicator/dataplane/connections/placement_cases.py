"""Nodes, and the placement rules that select them."""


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
