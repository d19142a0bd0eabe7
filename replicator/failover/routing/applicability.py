"""Decides which policies and drains can take effect, given how clients reach a service.

Kubernetes lists the local pods of a Service with a selector itself, so routing cannot turn off
every endpoint of every output, such as a global Service, a ServiceImport or xDS.
:mod:`replicator.failover.routing.members` has the rules for databases.
"""

from dataclasses import replace

from clusters.model import LocalService, Remark
from clusters.policy import AFFINITY, BACKEND, HOSTNAMES, Affinity, ServicePolicy
from replicator.failover.routing.members import names_remote_pods
from replicator.failover.routing.model import HEALTHY, Condition, Output
from replicator.gossip.origins.decisions import FULL_WEIGHT, UNTOUCHED, Traffic

_CANNOT_PREFER_REMOTE = Remark(
    "AffinityNeedsBackend",
    f"{AFFINITY} is remote, but routing cannot turn off the local pods of a Service with a "
    f"selector, so its clients use local. Replace the selector with {BACKEND}.",
)
_HEADLESS = Remark(
    "PolicyHasNoEffect",
    "Affinity does not apply to a headless ServiceImport, whose name lists the pods of all "
    f"clusters. Remove {AFFINITY}.",
)
_HEADLESS_CANNOT_PREFER_REMOTE = Remark(
    "AffinityNeedsBackend",
    f"{AFFINITY} is remote, but DNS always lists the local pods of a Service with a selector, so "
    f"its clients use local. Give them a second Service that uses {BACKEND}.",
)
_NO_HOSTNAMES = Remark(
    "PolicyHasNoEffect",
    f"{HOSTNAMES} applies only to a headless global Service. Set it on the headless Service that "
    "the StatefulSet names in serviceName. A headless ServiceImport has pod names without it.",
)


def moves_local_clients(local: LocalService, output: Output) -> bool:
    """Whether routing can move a service's clients off the pods in their own cluster.

    ``output`` is how the clients find endpoints. Routing cannot move them if Kubernetes lists the
    local pods itself, as for a Service with a selector, or if the agent writes only remote slices.
    """
    if output is Output.GLOBAL:
        return local.global_service is not None and not local.global_service.selects
    return output is not Output.SLICES


def allows_fallback(local: LocalService, output: Output) -> bool:
    """Whether kube-proxy can fail over to remote pods by itself when the local ones fail.

    That needs a global Service with a selector and a cluster IP, because Kubernetes then lists the
    local pods without the agent.
    """
    service = local.global_service
    if output is not Output.GLOBAL or service is None or not service.selects or service.headless:
        return False
    # kube-proxy keeps a UDP flow on any serving endpoint, so it would never return from a fallback.
    # Only the other ports get one.
    return not service.ports or any(port.protocol != "UDP" for port in service.ports)


def applicable_policy(
    policy: ServicePolicy, local: LocalService, output: Output, *, headless: bool
) -> tuple[ServicePolicy, list[Remark]]:
    """Return a service's routing policy without an affinity that cannot work, and user warnings.

    What works depends on the local Service and on ``output``, which is how clients find endpoints.
    ``headless`` says whether the ServiceImport is headless.
    """
    warnings = []
    is_written = output in {Output.GLOBAL, Output.IMPORT}
    if policy.hostnames and is_written and not names_remote_pods(local, output):
        warnings.append(_NO_HOSTNAMES)
    if output is Output.IMPORT and headless and policy.affinity is not Affinity.NONE:
        return replace(policy, affinity=Affinity.NONE), [*warnings, _HEADLESS]
    if output is Output.SLICES:
        # Plain slices list no local server, and nothing probes one. A preference for the local
        # servers would leave their readers without an endpoint, even after those have stopped.
        is_local = policy.affinity is Affinity.LOCAL
        return replace(policy, affinity=Affinity.REMOTE) if is_local else policy, warnings
    if policy.affinity is Affinity.REMOTE and not moves_local_clients(local, output):
        is_headless = local.global_service is not None and local.global_service.headless
        warnings.append(_HEADLESS_CANNOT_PREFER_REMOTE if is_headless else _CANNOT_PREFER_REMOTE)
        return replace(policy, affinity=Affinity.LOCAL), warnings
    return policy, warnings


def local_condition(local: LocalService, output: Output, traffic: Traffic) -> Condition:
    """Return the drain and weight of the local cluster that apply to clients in that cluster.

    An ordinary drain moves only the local clients of REST EDS, ``http_sd`` and ``/v1/routed``.
    Other local clients move only on an evacuation, which is a drain extended to include them.
    """
    if traffic == UNTOUCHED or not moves_local_clients(local, output):
        return HEALTHY
    drained = traffic.drained if output is Output.DISCOVERY else traffic.evacuated
    weight = traffic.weight if output.is_pulled else FULL_WEIGHT
    return Condition(
        drained=drained,
        drain_last=drained and traffic.last,
        weight=weight,
        close_after=traffic.close_after,
    )
