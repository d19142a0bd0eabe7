"""Chooses the endpoints whose paths are tested. No I/O."""

from collections.abc import Iterable
from itertools import islice, zip_longest

from clusters.model import Endpoint


def first_of_each[T](groups: Iterable[Iterable[T]], most: int) -> list[T]:
    """Return the first item of every group, then the second, and so on, up to ``most``."""
    items = (item for row in zip_longest(*groups) for item in row if item is not None)
    return list(islice(items, most))


def distinct_paths[T](targets: Iterable[tuple[Endpoint, T]], most: int) -> list[tuple[Endpoint, T]]:
    """Return one target per node and family. Families take turns, and within them zones."""
    tree: dict[str, dict[str | None, dict[str, tuple[Endpoint, T]]]] = {}
    for target in targets:
        endpoint = target[0]
        nodes = tree.setdefault(endpoint.family, {}).setdefault(endpoint.zone, {})
        nodes.setdefault(endpoint.node or endpoint.address, target)
    families = (
        first_of_each([nodes.values() for nodes in zones.values()], most) for zones in tree.values()
    )
    return first_of_each(families, most)
