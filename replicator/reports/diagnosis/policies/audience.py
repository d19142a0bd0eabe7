"""Limits a suggested rule to the pods that need it, with a NetworkPolicy of their own.

A policy isolates every pod that it selects. The new selector therefore always includes that of the
blocking policy, whose pods are isolated already.
"""

import json
from collections.abc import Collection, Mapping
from hashlib import sha256

from replicator.formats import Json
from replicator.reports.diagnosis.policies.pods import Pod, PodIndex
from replicator.reports.diagnosis.policies.rules import Policy, Requirement, Selector

_TRANSIENT = ("hash", "uid", "index", "pod-name", "job-name", "generation", "version", "chart")
"""The endings of label keys whose values change with a rollout or differ between replicas."""
_PREFERRED = ("app", "app.kubernetes.io/name", "app.kubernetes.io/component")
_LONGEST_STEM = 200


def narrowed(
    policy: Policy, pods: Collection[Pod], index: PodIndex, labels: Mapping[str, str]
) -> tuple[Selector, set[Pod]]:
    """Return a selector for some of a policy's ``pods``, and the others that it cannot exclude.

    The selector also requires ``labels``.
    """
    selector = policy.selects.pods | {
        Requirement(key, frozenset([value])) for key, value in labels.items()
    }
    selected = index.selected(policy.selects._replace(pods=selector))
    others = {pod for pod in selected.difference(pods) if pod.name}
    shared = set.intersection(*(set(pod.labels) for pod in pods)) if others else set()
    for key in sorted(shared, key=lambda key: (key not in _PREFERRED, key)):
        values = frozenset(pod.labels[key] for pod in pods)
        remaining = {pod for pod in others if pod.labels.get(key) in values}
        if remaining != others and not key.endswith(_TRANSIENT):
            selector = selector | {Requirement(key, values)}
            others = remaining
    return selector, others


def separate_policy(policy: Policy, selector: Selector, direction: str, rule: Json) -> Json:
    """Return a manifest with one rule. Its name follows its content, so it replaces no other."""
    namespace, _, name = policy.name.partition("/")
    spec = {
        "podSelector": {"matchExpressions": sorted(map(_expression, selector), key=str)},
        "policyTypes": [direction.title()],
        direction: [rule],
    }
    digest = sha256(json.dumps(spec).encode()).hexdigest()[:8]
    name = f"{name[:_LONGEST_STEM].rstrip('.')}-remote-{digest}"
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"namespace": namespace, "name": name},
        "spec": spec,
    }


def _expression(requirement: Requirement) -> Json:
    key, values, negated = requirement
    if values is None:
        return {"key": key, "operator": "DoesNotExist" if negated else "Exists"}
    return {"key": key, "operator": "NotIn" if negated else "In", "values": sorted(values)}
