"""Finds the services that a mistyped name may mean, with a bounded number of comparisons.

This runs on the event loop, where comparing a name with thousands of others would stall probes.
"""

from bisect import bisect
from collections.abc import Callable, Collection
from difflib import get_close_matches
from operator import itemgetter

from clusters.model import ServiceKey

_NEIGHBORS = 4
_MOST = 4 * _NEIGHBORS
_CUTOFF = 0.75
_BACKWARDS = itemgetter(slice(None, None, -1))


def similar(key: ServiceKey, known: Collection[ServiceKey]) -> list[ServiceKey]:
    """Return namesakes in other namespaces, then similar names in the same one, the best first."""
    namespace, name = key.namespace, key.name
    namesakes = sorted(
        [other for other in known if other.name == name and other.namespace != namespace]
    )
    names = [other.name for other in known if other.namespace == namespace and other.name != name]
    parts = sorted([other_name for other_name in names if other_name in name or name in other_name])
    if len(names) > _MOST:  # A typo leaves the start or the end of a name intact.
        names = [*{*_neighbors(name, names, str), *_neighbors(name, names, _BACKWARDS)}]
    close = get_close_matches(name, names, _MOST, _CUTOFF) + sorted(parts, key=len)[:_MOST]
    return namesakes[:_MOST] + [
        ServiceKey(namespace, other_name) for other_name in dict.fromkeys(close)
    ]


def _neighbors(name: str, names: list[str], order: Callable[[str], str]) -> list[str]:
    ordered = sorted(names, key=order)
    place = bisect(ordered, order(name), key=order)
    return ordered[max(0, place - _NEIGHBORS) : place + _NEIGHBORS]
