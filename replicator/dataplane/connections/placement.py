"""Decides whether a DaemonSet's placement leaves out a node on purpose.

The absence of a pod does not show that, because a quota or Pod Security also prevents pods.
"""

from collections.abc import Mapping

from clusters.model import Manifest
from clusters.taints import deliberate_taints


def depends_on_taints(pod_spec: Manifest) -> bool:
    """Whether :func:`excludes` needs more of a Node than its metadata."""
    return bool(pod_spec) and {"operator": "Exists"} not in (pod_spec.get("tolerations") or ())


def excludes(pod_spec: Manifest, node: Manifest) -> bool:
    """Whether the node selector, the required node affinity or a taint keeps a pod off a node."""
    labels = node["metadata"].get("labels") or {}
    if not (pod_spec.get("nodeSelector") or {}).items() <= labels.items():
        return True
    affinity = (pod_spec.get("affinity") or {}).get("nodeAffinity") or {}
    required = affinity.get("requiredDuringSchedulingIgnoredDuringExecution")
    if required and not any(_selects(term, node) for term in required["nodeSelectorTerms"]):
        return True
    return any(
        not any(_tolerates(toleration, taint) for toleration in pod_spec.get("tolerations") or ())
        for taint in deliberate_taints(node)
    )


def _selects(term: Manifest, node: Manifest) -> bool:
    labels = node["metadata"].get("labels") or {}
    fields = {"metadata.name": node["metadata"]["name"]}
    results = [_holds(requirement, labels) for requirement in term.get("matchExpressions") or ()]
    results += [_holds(requirement, fields) for requirement in term.get("matchFields") or ()]
    return bool(results) and all(results)


def _holds(requirement: Manifest, labels: Mapping[str, str]) -> bool:
    value = labels.get(requirement["key"])
    values = requirement.get("values") or []
    match requirement["operator"]:
        case "In":
            return value in values
        case "NotIn":
            return value not in values
        case "Exists":
            return value is not None
        case "DoesNotExist":
            return value is None
    return _compares(value or "", requirement["operator"], values[0] if values else "")


def _compares(value: str, operator: str, bound: str) -> bool:
    """Apply ``Gt`` or ``Lt``, which hold only between integers."""
    try:
        difference = int(value) - int(bound)
    except ValueError:
        return False
    return difference > 0 if operator == "Gt" else difference < 0


def _tolerates(toleration: Manifest, taint: Manifest) -> bool:
    if any(toleration.get(part) not in {None, "", taint[part]} for part in ("key", "effect")):
        return False
    operator = toleration.get("operator")
    value, bound = (str(side.get("value", "")) for side in (taint, toleration))
    if operator in {"Gt", "Lt"}:
        return _compares(value, operator, bound)
    return value == bound or operator == "Exists"
