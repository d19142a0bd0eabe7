"""Records published conditions in a slice, apart from the routed ones that consumers read.

This lets managed slices serve as the last known state of a cluster. Format 1.0 had no such
annotations: it cleared only ``ready``, so ``serving`` showed whether the endpoint was published as
ready.
"""

from __future__ import annotations

from collections.abc import Mapping

from clusters.model import Conditions
from clusters.names import compact_json

ANNOTATION_FORMAT = "replicator.dev/format"
"""Present on every slice that format 1.0 would name or interpret differently."""
FORMAT = "1.1"
ANNOTATION_PUBLISHED = "replicator.dev/published"
"""JSON object: the first address of each turned-off endpoint, and its published conditions."""
ANNOTATION_OMITTED = "replicator.dev/omitted"
"""JSON list: turned-off entries that are left out of ``endpoints``."""
_WORDS = {(True, True): "ready", (False, True): "serving", (True, False): "ready-not-serving"}
_CONDITIONS = {word: conditions for conditions, word in _WORDS.items()}


def encode(published: Mapping[str, Conditions]) -> str:
    """Return the value of :data:`ANNOTATION_PUBLISHED`."""
    return compact_json({address: _WORDS[conditions] for address, conditions in published.items()})


def decode(word: object) -> Conditions | None:
    """Return the conditions for one value in the annotation, or None if it is invalid."""
    return _CONDITIONS.get(word) if isinstance(word, str) else None
