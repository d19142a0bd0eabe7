"""Approximates a weight by selecting endpoints, because EndpointSlices have no weights."""

from collections.abc import Sequence
from hashlib import blake2b

from clusters.model import Endpoint, ServiceKey
from replicator.gossip.origins.decisions import FULL_WEIGHT


def share(count: int, weight: int) -> int:
    """Return how many of ``count`` endpoints get traffic at ``weight`` percent, rounded up."""
    return -(-count * weight // FULL_WEIGHT)


def chosen(
    key: ServiceKey, cluster: str, endpoints: Sequence[Endpoint], weight: int
) -> frozenset[str]:
    """Choose the addresses that stay ready so that a cluster gets ``weight`` percent of its share.

    EndpointSlices have no weights, so that fraction of the ready endpoints is kept in each IP
    family and port set. Addresses are ordered by hash, so adding or removing one changes the choice
    for at most one other.
    """
    groups: dict[object, list[str]] = {}
    for endpoint in endpoints:
        if endpoint.ready:
            groups.setdefault((endpoint.family, endpoint.ports), []).append(endpoint.address)

    def score(address: str) -> bytes:
        text = f"{cluster} {key} {address}"
        return blake2b(text.encode(), digest_size=8).digest() + address.encode()

    return frozenset(
        address
        for addresses in groups.values()
        for address in sorted(addresses, key=score)[: share(len(addresses), weight)]
    )
