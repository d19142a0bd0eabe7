"""Finds Cilium's policies that restrict egress, and the services that they keep local."""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from itertools import chain

from replicator.formats import Json
from replicator.reports.diagnosis.policies.report import CiliumEgress

KINDS = {
    "ciliumnetworkpolicies": "CiliumNetworkPolicy",
    "ciliumclusterwidenetworkpolicies": "CiliumClusterwideNetworkPolicy",
}
_REMOTE_ENTITIES = frozenset({"all", "world", "world-ipv4", "world-ipv6"})


def egress_policies(
    manifests: Mapping[str, Sequence[Json]], replicated: Container[str]
) -> Iterator[CiliumEgress]:
    """Yield the policies that have egress rules, from the ``manifests`` of each of ``KINDS``.

    ``replicated`` has NAMESPACE/SERVICE names.
    """
    admitting = [
        (_namespace(manifest), spec.get("endpointSelector"))
        for manifest in chain(*manifests.values())
        for spec in _specs(manifest)
        if any(map(_admits_addresses, spec.get("egress") or ()))
    ]

    def reaches_remote_pods(namespace: str, spec: Json) -> bool:
        """Policies add up, so another one for the same pods, or for all, is enough."""
        return any(
            scope in {"", namespace} and selector in ({}, spec.get("endpointSelector"))
            for scope, selector in admitting
        )

    for resource, listed in manifests.items():
        for manifest in listed:
            specs, namespace = _specs(manifest), _namespace(manifest)
            if not any(spec.get("egress") or spec.get("egressDeny") for spec in specs):
                continue
            confined = (spec for spec in specs if not reaches_remote_pods(namespace, spec))
            rules = (rule for spec in confined for rule in spec.get("egress") or ())
            services = sorted(_services(rules, namespace))
            kept_local = tuple(service for service in services if service in replicated)
            name = f"{namespace}/{manifest['metadata']['name']}".removeprefix("/")
            yield CiliumEgress(f"{KINDS[resource]} {name}", kept_local)


def _specs(manifest: Json) -> list[Json]:
    return [manifest.get("spec") or {}, *(manifest.get("specs") or ())]


def _namespace(manifest: Json) -> str:
    return str(manifest["metadata"].get("namespace", ""))


def _admits_addresses(rule: Json) -> bool:
    has_cidrs = rule.get("toCIDR") or rule.get("toCIDRSet")
    return bool(has_cidrs or _REMOTE_ENTITIES.intersection(rule.get("toEntities") or ()))


def _services(rules: Iterable[Json], own_namespace: str) -> set[str]:
    names = set()
    for rule in rules:
        for peer in rule.get("toServices") or ():
            if service := peer.get("k8sService"):
                names.add(f"{service.get('namespace', own_namespace)}/{service.get('serviceName')}")
    return names
