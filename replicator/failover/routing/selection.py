"""Chooses clusters for one port and address family, from their numbers of ready endpoints."""

from collections.abc import Collection, Iterable, Mapping
from hashlib import blake2b

from clusters.model import ServiceKey
from clusters.policy import REST, Affinity
from replicator.failover.routing.model import HEALTHY, Inputs


def spread(key: ServiceKey, cluster: str) -> bytes:
    """Return a sort key that orders equally good clusters differently for each service."""
    return blake2b(f"{key} {cluster}".encode(), digest_size=8).digest()


def tiers_of(inputs: Inputs) -> list[list[str]]:
    """Return a service's clusters in failover order, as sets that get traffic together."""
    tiers = _tiers_by_policy(inputs)
    if inputs.writer is None or not (writer := inputs.writer.cluster):
        return tiers
    if inputs.only_cluster:
        return [[writer]]
    return [[writer], *([name for name in tier if name != writer] for tier in tiers)]


def _tiers_by_policy(inputs: Inputs) -> list[list[str]]:
    failover = inputs.policy.failover
    local = [inputs.local]
    remote = [name for name in inputs.endpoints if name != inputs.local and failover.permits(name)]
    if inputs.policy.affinity is Affinity.NONE:
        return [local + remote]
    rest = _unnamed_tiers(inputs, [name for name in remote if name not in failover.order])
    named = (name for name in failover.order if name != inputs.local)
    tiers = [tier for name in named for tier in (rest if name == REST else [[name]])]
    return [local, *tiers] if inputs.policy.affinity is Affinity.LOCAL else [*tiers, local]


def put_last(inputs: Inputs, clusters: Iterable[str]) -> list[str]:
    """Return those of the clusters that come last in a failover for lack of an answered probe.

    Such a cluster may have no route, or may only block probes. It thus keeps its place in a
    failover list, and its share of a service that always uses remote clusters.
    """
    if inputs.policy.affinity is not Affinity.LOCAL:
        return []
    unanswered = (name for name in clusters if inputs.probed(name).unanswered)
    return [name for name in unanswered if name not in inputs.policy.failover.order]


def _unnamed_tiers(inputs: Inputs, clusters: list[str]) -> list[list[str]]:
    """Order the clusters that the failover list leaves to us."""
    if not (late := put_last(inputs, clusters)):
        return _by_distance(inputs, clusters)
    others = [name for name in clusters if name not in late]
    return _by_distance(inputs, others) + _by_distance(inputs, late)


def _by_distance(inputs: Inputs, clusters: list[str]) -> list[list[str]]:
    """Apply ``nearest``. Each client cluster orders equally near clusters in its own way."""
    if not inputs.policy.failover.nearest:
        return [clusters]
    bands = {name: inputs.conditions.get(name, HEALTHY).band for name in clusters}
    measured = [name for name in clusters if bands[name] is not None]
    measured.sort(key=lambda name: (bands[name], spread(inputs.key, f"{name} {inputs.local}")))
    return [*([name] for name in measured), [name for name in clusters if bands[name] is None]]


def select(
    tiers: list[list[str]], candidates: Collection[str], ready: Mapping[str, int], min_ready: int
) -> set[str]:
    """Choose clusters in failover order until they have ``min_ready`` ready endpoints together.

    Each list in ``tiers`` holds equally preferred clusters, whose ``candidates`` are all taken at
    once.
    """
    selected: set[str] = set()
    total = 0
    for tier in tiers:
        if total >= min_ready:
            break
        for name in tier:
            if name in candidates:
                selected.add(name)
                total += ready.get(name, 0)
    return selected
