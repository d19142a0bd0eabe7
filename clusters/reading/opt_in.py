"""The annotations that make a Service global or exported, and typos that defeat them."""

from collections.abc import Iterator, Mapping
from difflib import get_close_matches
from itertools import islice

from clusters.model import Manifest
from clusters.names import text_of
from clusters.policy import MOST_TYPOS, PREFIX

EXPORT_ANNOTATION = f"{PREFIX}export"
"""Set to ``"true"`` on a Service to export it in export mode ``annotated``, or to ``"false"`` on
any of the service's objects to export nothing in any mode."""
GLOBAL_ANNOTATION = f"{PREFIX}global"
"""Set to ``"true"`` on a Service to export it and add remote endpoints to it."""
BAD_ANNOTATION = "bad_annotation"
"""The ``Skipped`` reason for a typo."""
IGNORED_EXPORT = "ignored_export"
"""The ``Skipped`` reason for a ServiceExport or an export annotation that exports nothing."""
IGNORED_POLICY = "ignored_policy"
"""The ``Skipped`` reason for a valid annotation that cannot have its effect on this object."""
_NAMES = {name.removeprefix(PREFIX): name for name in (EXPORT_ANNOTATION, GLOBAL_ANNOTATION)}
_FALSE = frozenset({"false", "no", "n", "off", "0"})
"""Other invalid values are no opt-out, or ``"yes"`` would stop the sharing of a global Service."""
_NEAR = 0.8
_NEAR_LENGTHS = range(4, 10)
"""Only a name of such a length can resemble ``export`` or ``global``."""
_MOST_COMPARED = 100


def is_true(annotations: Mapping[str, str], name: str) -> bool:
    """Return whether an annotation is "true", ignoring case because templates emit ``True``."""
    return annotations.get(name, "").lower() == "true"


def opts_out(manifest: Manifest) -> bool:
    """Return whether an object forbids its service's export, even with a label."""
    text = text_of(manifest, "annotations", EXPORT_ANNOTATION)
    return _is_false(text or text_of(manifest, "labels", EXPORT_ANNOTATION) or "")


def _is_false(text: str) -> bool:
    return text.strip().lower() in _FALSE


def opt_in_typos(annotations: Mapping[str, str], labels: Mapping[str, str]) -> Iterator[str]:
    """Describe each attempt to opt in that has no effect, with its fix."""
    for name in _NAMES.values():
        value = annotations.get(name)
        if value is None and name in labels:
            yield f"{name} is a label; make it an annotation"
        elif value is not None and value.lower() != "true" and not _is_false(value):
            yield f'annotation {name} has the invalid value {value[:80]!a}; set it to "true"'
    yield from islice(_misspellings(annotations), MOST_TYPOS)


def _misspellings(annotations: Mapping[str, str]) -> Iterator[str]:
    """Compare a bounded number of annotations, and those under our own prefix first."""
    unknown = annotations.keys() - _NAMES.values()
    near = [
        name for name in unknown if "/" in name and len(name.rpartition("/")[2]) in _NEAR_LENGTHS
    ]
    near.sort(key=lambda name: (not name.startswith(PREFIX), name))
    for name in near[:_MOST_COMPARED]:
        meant = _meant(name)
        if meant is not None and meant not in annotations:
            yield f"annotation {name[:80]!a} is unknown; rename it to {meant}"


def _meant(name: str) -> str | None:
    """Return the opt-in annotation that ``name`` resembles in both its prefix and its last part."""
    prefix, _, last = name.lower().rpartition("/")
    if prefix.startswith("replicator.") or get_close_matches(prefix, [PREFIX], 1, _NEAR):
        return next(
            (_NAMES[candidate] for candidate in get_close_matches(last, _NAMES, 1, _NEAR)), None
        )
    return None
