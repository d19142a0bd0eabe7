"""Reads whether a Service says that it leads to a single writer."""

from __future__ import annotations

from collections.abc import Mapping

from clusters.policy import SINGLE_WRITER

WRITER_PROPERTY = "singleWriter"
"""The annotation's value, or :data:`BY_SELECTOR`. Clusters with only clients have no selector."""
BY_SELECTOR = "by selector"
_LONGEST_VALUE = 80
_ROLES = frozenset({"primary", "master"})
"""CloudNativePG, MOCO, Patroni and the Redis operators select these under a key that ends with
``role``. ``leader`` is missing because it selects the interchangeable heads of a LeaderWorkerSet.
"""
_PRIMARY_LABELS = frozenset(
    {
        # Bitnami's databases. Its caches, which run in each region, have ``component: master``.
        ("component", "primary"),
        ("ismaster", "true"),  # Bitnami's Redis with Sentinel
        ("primary", "true"),  # Percona's operator for MySQL
        ("vault-active", "true"),
        ("openbao-active", "true"),
    }
)
_CRUNCHY_LEADER = "postgres-operator.crunchydata.com/patroni"


def annotated_claim(annotations: Mapping[str, str]) -> str | None:
    """Return the value of the annotation in a form that can be replicated and shown."""
    if SINGLE_WRITER not in annotations:
        return None
    claim = annotations[SINGLE_WRITER].strip().lower()[:_LONGEST_VALUE]
    return claim if claim and claim.isascii() and claim.isprintable() else "?"


def selects_primary(selector: Mapping[str, object], labels: Mapping[str, str]) -> bool:
    """Whether a Service with this selector and these labels leads to a database's primary."""
    # Patroni can write the leader's endpoints itself. Only the Service's labels then show its role.
    if not selector and _CRUNCHY_LEADER in labels:
        return True
    return any(_names_primary(str(key), str(text)) for key, text in (selector or labels).items())


def _names_primary(key: str, text: str) -> bool:
    name = key.rpartition("/")[2].lower()
    return (name, text) in _PRIMARY_LABELS or (name.endswith("role") and text.lower() in _ROLES)
