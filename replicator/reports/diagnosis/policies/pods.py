"""Finds the pods that the selectors and IP blocks of NetworkPolicies match."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache

from clusters.addresses import numeric_key
from replicator.formats import Json
from replicator.reports.diagnosis.policies.rules import (
    Address,
    IpBlock,
    IpRange,
    PodPeer,
    Rule,
    Selector,
)

_ADD_ON_LABEL = "k8s-app"
"""Rules for the cluster's DNS select this label, often in all namespaces."""
type NamedPorts = tuple[tuple[str, str, int], ...]
"""The name, protocol and number of each named container port."""


@dataclass(frozen=True, slots=True, eq=False)
class Pod:
    """A pod as NetworkPolicies see it: its namespace, labels, addresses and named ports.

    A pod without a ``name`` stands in for the future pods of a Service that has none here.
    """

    namespace: str
    name: str
    labels: Mapping[str, str]
    addresses: tuple[Address, ...] = ()
    ports: NamedPorts = ()
    extends: Pod | None = None
    """Set on the copy of a stand-in that may have any further label."""


def pod_of(manifest: Json) -> Pod | None:
    """Parse a pod; None if it has ended, or uses the host network, where policies do not apply."""
    metadata = manifest["metadata"]
    spec = manifest["spec"]
    status = manifest.get("status") or {}
    if spec.get("hostNetwork") or status.get("phase") in {"Succeeded", "Failed"}:
        return None
    ports = tuple(
        (port["name"], port.get("protocol") or "TCP", port["containerPort"])
        for container in (*spec["containers"], *(spec.get("initContainers") or ()))
        for port in container.get("ports") or ()
        if port.get("name")
    )
    addresses = tuple(numeric_key(pod_ip["ip"]) for pod_ip in status.get("podIPs") or ())
    labels = metadata.get("labels") or {}
    return Pod(metadata["namespace"], metadata["name"], labels, addresses, ports)


class _LabelIndex[T]:
    """Evaluates label selectors on a set of objects."""

    def __init__(self, objects: Iterable[tuple[T, Mapping[str, str]]]) -> None:
        self._by_label = defaultdict[str, dict[str, set[T]]](dict)
        for labelled, labels in objects:
            for key, value in labels.items():
                self._by_label[key].setdefault(value, set()).add(labelled)

    def select(
        self, selector: Selector, among: frozenset[T], unsure: frozenset[T] = frozenset()
    ) -> frozenset[T]:
        """Return the objects that match. The ``unsure`` ones may have any label that they lack."""
        for key, values, negated in selector:
            by_value = self._by_label.get(key, {})
            sets = [by_value[value] for value in values or by_value if value in by_value]
            matching = sets[0] if len(sets) == 1 else set[T]().union(*sets)
            if unlabelled := frozenset[T]() if key == _ADD_ON_LABEL else among & unsure:
                unlabelled = unlabelled.difference(*by_value.values())
            among = among - matching if negated else among & matching | unlabelled
        return among


class PodIndex:
    """Finds the pods of one cluster that a NetworkPolicy's selectors and IP blocks match.

    Results are cached, because many policies repeat a peer.
    """

    def __init__(self, pods: Sequence[Pod], namespaces: Mapping[str, Mapping[str, str]]) -> None:
        """Index the pods. ``namespaces`` has the labels of each namespace."""
        self._all = frozenset(pods)
        self._by_namespace = defaultdict[str, list[Pod]](list)
        for pod in pods:
            self._by_namespace[pod.namespace].append(pod)
        self._pod_labels = _LabelIndex((pod, pod.labels) for pod in pods)
        self._namespace_labels = _LabelIndex(namespaces.items())
        self._by_address = {address: pod for pod in pods for address in pod.addresses}
        self._addresses = sorted(self._by_address)
        self._unaddressed = frozenset(pod for pod in pods if not pod.addresses)
        self._unsure = frozenset(pod for pod in pods if pod.extends)
        self.selected = cache(self._selected)
        self._within = cache(self._in_namespaces)
        self._addressed = cache(self._in_block)

    def matching(self, rule: Rule, version: int) -> frozenset[Pod]:
        """Return the pods that a rule's peers match, for traffic of one IP version."""
        if rule.has_every_peer:
            return self._all
        blocks = (block for block in rule.blocks if block.cidr.first[0] == version)
        sets = [*map(self.selected, rule.pods), *map(self._addressed, blocks)]
        return sets[0] if len(sets) == 1 else frozenset[Pod]().union(*sets)

    def addresses_in(self, cidr: IpRange) -> list[Address]:
        """Return the pod addresses in a range."""
        return cidr.among(self._addresses)

    def _selected(self, peer: PodPeer) -> frozenset[Pod]:
        return self._pod_labels.select(peer.pods, self._within(peer.namespaces), self._unsure)

    def _in_namespaces(self, namespaces: Selector | str) -> frozenset[Pod]:
        if isinstance(namespaces, str):
            return frozenset(self._by_namespace.get(namespaces, ()))
        names = self._namespace_labels.select(namespaces, frozenset(self._by_namespace))
        return frozenset(pod for name in names for pod in self._by_namespace[name])

    def _in_block(self, block: IpBlock) -> frozenset[Pod]:
        """Return the pods whose addresses are in a NetworkPolicy's ``ipBlock``.

        Pods that have no address yet are included if the block contains every pod that has one.
        """
        inside = set(self.addresses_in(block.cidr))
        inside.difference_update(*map(self.addresses_in, block.exceptions))
        version = block.cidr.first[0]
        everything = IpRange((version, 0), (version + 1, 0))
        pods = frozenset(map(self._by_address.__getitem__, inside))
        is_complete = inside and len(inside) == len(self.addresses_in(everything))
        return pods | self._unaddressed if is_complete else pods
