"""Reads the taints of a Node."""

from collections.abc import Iterator

from clusters.model import Manifest

_CONDITION_TAINTS = "node.kubernetes.io/"
"""Kubernetes sets these taints for a node's condition, so they express no operator's choice."""


def deliberate_taints(node: Manifest) -> Iterator[Manifest]:
    """Yield the taints with which an operator keeps pods off a Node."""
    for taint in (node.get("spec") or {}).get("taints") or ():
        if taint["effect"] != "PreferNoSchedule" and not taint["key"].startswith(_CONDITION_TAINTS):
            yield taint
