"""Warnings about pods that have no DNS name because another cluster holds it."""

import shlex
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from clusters.model import MANAGED_BY, Remark, ServiceKey
from clusters.names import ANNOTATION_NAME_HOLDERS, LABEL_MANAGED_BY, LABEL_PROXIED
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.routing.name_claims import Listing, NameClaims
from replicator.gossip.replication.session import LAGGING_RELAYED_SECONDS
from replicator.units import listed

_NAMED = 3


class Denial(NamedTuple):
    """A hostname, the cluster that holds it, and a cluster whose pod therefore lacks it."""

    name: str
    holder: str
    cluster: str


def name_warnings(
    view: ServiceView,
    denials: Iterable[Denial],
    claims: NameClaims,
    listings: Mapping[str, Listing],
    now: float,
) -> Iterator[Remark]:
    """Report twins, and the names that are withheld from what may be their only pod."""
    reserved = list[str]()
    unheard = defaultdict[str, list[str]](list)
    twins = defaultdict[tuple[str, str], list[str]](list)
    for name, holder, cluster in sorted(denials):
        if listings[cluster].yields(name) or not listings[cluster].names[name]:
            continue
        if name not in listings[holder].names:
            reserved.append(f"{name} of {cluster} (reserved for {holder})")
        elif cluster in claims.clashes.get(name, ()):
            if (name, cluster) not in claims.unconfirmed:
                twins[name, holder].append(cluster)
        elif view.current and now - listings[holder].heard_at >= LAGGING_RELAYED_SECONDS:
            unheard[holder].append(f"{name} of {cluster}")
    if reserved:
        yield _reserved(view.key, reserved)
    for holder, pods in unheard.items():
        yield _unheard(view.key, holder, pods)
    if twins:
        yield _clash(twins)


def _clash(twins: Mapping[tuple[str, str], list[str]]) -> Remark:
    parts = [
        f"{name} belongs to {holder} and not to {' or '.join(others)}"
        for (name, holder), others in twins.items()
    ]
    message = f"Several clusters use the same pod names: {listed(parts, _NAMED)}. "
    message += "Give the StatefulSet a different name or ordinals.start in each cluster."
    return Remark("HostnameClash", message, topic="hostnames")


def _reserved(key: ServiceKey, pods: list[str]) -> Remark:
    selector = f"{LABEL_PROXIED}={key.name},{LABEL_MANAGED_BY}={MANAGED_BY}"
    slices = "endpointslices", "-n", key.namespace, "-l", selector
    command = shlex.join(("kubectl", "annotate", *slices, f"{ANNOTATION_NAME_HOLDERS}-"))
    message = "These pods have no DNS name, because it is reserved for a pod that is gone: "
    message += f"{listed(pods, _NAMED)}. If no such pod will return, run `{command}` in each "
    message += "cluster that reports this."
    return Remark("HostnameWithheld", message, topic="reserved names")


def _unheard(key: ServiceKey, holder: str, pods: list[str]) -> Remark:
    command = shlex.join(("replicator", "drain", holder, "--service", str(key)))
    message = f"These pods have no DNS name, because the last known state of {holder} has the same "
    message += f"names: {listed(pods, _NAMED)}. A drain keeps all of the Service's pods in "
    message += f"{holder} without names until you undrain it. If all of them are lost, "
    message += f"run `{command}`. Otherwise a name moves once {holder} has removed its pod."
    return Remark("HostnameWithheld", message, topic=holder)
