"""Tells the annotations that a user has put on an object from those that the agent writes."""

from collections.abc import Mapping

from clusters import names
from clusters.companion_marks import ANNOTATION_COMPANION, ANNOTATION_WRITER
from clusters.model import Manifest
from clusters.policy import ANNOTATIONS, PREFIX
from clusters.reading.opt_in import EXPORT_ANNOTATION, GLOBAL_ANNOTATION
from clusters.runtime.json_values import mapping
from replicator.dataplane.companions.ingress_annotations import with_copies
from replicator.dataplane.companions.nodes import ADDRESS
from replicator.dataplane.companions.planner import KEEP_FIREWALL_CLOSED
from replicator.failover.controllers.notices.lost_annotations import Annotated

_NOT_BY_USERS = frozenset(
    {
        names.ANNOTATION_DERIVED,
        names.ANNOTATION_DERIVED_SERVICE,
        names.ANNOTATION_EXPORTED,
        names.ANNOTATION_SINCE,
        ANNOTATION_COMPANION,
        ANNOTATION_WRITER,
        *KEEP_FIREWALL_CLOSED,
        "kubectl.kubernetes.io/last-applied-configuration",
    }
)
_MOST_ANNOTATIONS = 20
_LONGEST_VALUE = 256


def of_service(manifest: Manifest, *, exports_annotated: bool) -> Annotated:
    """Read a Service or ServiceImport.

    Every annotation counts on an object that the agent creates. On the user's own Services only
    those that the agent reads do. They are not saved, or each deployment would rewrite the
    checkpoint.
    """
    texts: Mapping[str, str] = names.texts(manifest, "annotations")
    marks = names.ANNOTATION_EXPORTED, names.ANNOTATION_DERIVED, ANNOTATION_COMPANION
    is_managed = any(mark in texts for mark in marks)
    if is_managed:
        _, exported = names.exported_names(manifest)
        keys = with_copies(texts, {}).keys() - exported - _NOT_BY_USERS
    else:
        keys = texts.keys() & {*ANNOTATIONS, GLOBAL_ANNOTATION, EXPORT_ANNOTATION}
        if not exports_annotated:
            keys.discard(EXPORT_ANNOTATION)
    ours_first = sorted(keys, key=lambda key: (not key.startswith(PREFIX), key))
    values = {key: _recorded(key, texts[key]) for key in ours_first[:_MOST_ANNOTATIONS]}
    return Annotated(_uid(manifest), values, is_saved=is_managed)


def of_node(manifest: Manifest) -> Annotated:
    """Read a Node. Its address would be of no use to its replacement."""
    values = {ADDRESS: ""} if ADDRESS in names.texts(manifest, "annotations") else {}
    return Annotated(_uid(manifest), values, is_saved=True)


def _recorded(key: str, value: str) -> str:
    """Leave out the values of other software, which may be secret or change often."""
    is_plain = len(value) <= _LONGEST_VALUE and value.isprintable() and "`" not in value
    return value if key.startswith(PREFIX) and is_plain else ""


def _uid(manifest: Manifest) -> str:
    return str(mapping(manifest.get("metadata")).get("uid", ""))
