"""The annotations that make a Service global or exported, and typos that defeat them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from difflib import get_close_matches

from clusters.policy import PREFIX

EXPORT_ANNOTATION = f"{PREFIX}export"
"""Set to ``"true"`` on a Service to export it in export mode ``annotated``."""
GLOBAL_ANNOTATION = f"{PREFIX}global"
"""Set to ``"true"`` on a Service to export it and add remote endpoints to it."""
BAD_ANNOTATION = "bad_annotation"
"""The ``Skipped`` reason for a typo."""
IGNORED_EXPORT = "ignored_export"
"""The ``Skipped`` reason for a ServiceExport or an export annotation that exports nothing."""
_NAMES = {name.removeprefix(PREFIX): name for name in (EXPORT_ANNOTATION, GLOBAL_ANNOTATION)}
_NEAR = 0.8


def is_true(annotations: Mapping[str, str], name: str) -> bool:
    """Return whether an annotation is "true", ignoring case because templates emit ``True``."""
    return annotations.get(name, "").lower() == "true"


def opt_in_typos(annotations: Mapping[str, str], labels: Mapping[str, str]) -> Iterator[str]:
    """Describe each attempt to opt in that has no effect, with its fix."""
    for name in _NAMES.values():
        value = annotations.get(name)
        if value is None and name in labels:
            yield f"{name} is a label; make it an annotation"
        elif value is not None and value.lower() not in {"true", "false"}:
            yield f'annotation {name} has the invalid value {value[:80]!a}; set it to "true"'
    for name in sorted(annotations.keys() - _NAMES.values()):
        meant = _meant(name)
        if meant is not None and meant not in annotations:
            yield f"annotation {name[:80]!a} is unknown; rename it to {meant}"


def _meant(name: str) -> str | None:
    """Return the opt-in annotation that ``name`` resembles in both its prefix and its last part."""
    prefix, _, last = name.lower().rpartition("/")
    if prefix.startswith("replicator.") or get_close_matches(prefix, [PREFIX], 1, _NEAR):
        return next((_NAMES[one] for one in get_close_matches(last, _NAMES, 1, _NEAR)), None)
    return None
