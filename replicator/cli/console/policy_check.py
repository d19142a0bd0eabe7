"""Checks a cluster's NetworkPolicies for ``doctor``, ``explain``, ``impact`` and ``drain``.

The check uses the user's kubectl credentials, so the agent needs no access to pods or policies.
"""

import json
import re
from collections.abc import Collection, Generator, Iterator
from contextlib import suppress
from functools import partial
from urllib.parse import urlencode

import click

from replicator.cli.console.cluster_access import kubectl
from replicator.cli.console.garbage import collection_paused
from replicator.cli.console.output import connect, say
from replicator.cli.console.suggestions import service_name
from replicator.cli.console.tables import tag_cluster
from replicator.errors import ReplicatorError, UnreachableError
from replicator.formats import Json
from replicator.reports.api.views import Selection
from replicator.reports.diagnosis.policies import cilium
from replicator.reports.diagnosis.policies.other_kinds import other_kinds
from replicator.reports.diagnosis.policies.report import FailingFrom, PolicyKeys, PolicyReport
from replicator.units import listed

_IMPORTS = "/apis/multicluster.x-k8s.io/{}/serviceimports"
_PATHS = {
    "networkpolicies": ["/apis/networking.k8s.io/v1/networkpolicies"],
    "endpointslices": ["/apis/discovery.k8s.io/v1/endpointslices"],
    "pods": ["/api/v1/pods"],
    "services": ["/api/v1/services"],
    "namespaces": ["/api/v1/namespaces"],
    "serviceimports": [_IMPORTS.format("v1beta1"), _IMPORTS.format("v1alpha1")],
    **{resource: [f"/apis/cilium.io/v2/{resource}"] for resource in cilium.KINDS},
}
"""The paths of each resource, the preferred API version first."""
_AWS = "/apis/networking.k8s.aws/v1alpha1"
_TIMEOUT = "--request-timeout=30s"
_UNREADABLE = ReplicatorError, ValueError, LookupError, TypeError
"""The errors of a failed request, and of a response with an unexpected shape."""
_PAGE = 5000
"""Objects per request. Each request starts kubectl, and each page is held in memory."""
_ITEMS = re.compile(r'"items":\s*\[\s*')
_MANAGED_FIELDS = re.compile(r',"managedFields":\[[^\]]*+(?<=\})\](?=\})')
"""Half of a typical object, which is faster to cut out than to parse."""
_WITHOUT_SLICES = ("shadow", "directory", "none")
NEEDS_CONTEXT = "the command has no --context for that cluster"


def check_policies(
    ctx: click.Context,
    agent: str,
    routes: Collection[tuple[str, str, str]] | None = None,
    failing_from: FailingFrom = lambda _cluster, _service: (),
) -> PolicyReport | None:
    """Check the cluster of the command's ``--context``; None if it does not run Kubernetes.

    ``routes`` limits the check. Each is the clients' cluster, a service and a remote cluster. A
    failure is reported, not raised.
    """
    has_context = "kube_context" in ctx.meta
    try:
        config = connect(agent).config()
    except ReplicatorError as error:
        return PolicyReport("this cluster", unchecked=error.message) if has_context else None
    cluster = str(config["cluster"])
    if not has_context and (config.get("source") or {}).get("kind") != "kubernetes":
        return None
    scope = None if routes is None else {route[1:] for route in routes if route[0] == cluster}
    if scope is not None and not scope:
        return PolicyReport(cluster)
    if not has_context:
        return PolicyReport(cluster, unchecked=NEEDS_CONTEXT)
    context = ctx.meta["kube_context"]
    report = _check(context, agent, config, scope, failing_from)
    report = report._replace(unread_kinds=_unread_kinds(context))
    return _with_cilium(report, context, agent, scope)


def _with_cilium(
    report: PolicyReport, context: str | None, agent: str, scope: set[tuple[str, str]] | None
) -> PolicyReport:
    """Name Cilium's egress policies, and drop its kinds that have no objects."""
    unread = list(report.unread_kinds or ())
    manifests = {}
    for resource in cilium.KINDS:
        if (kind := f"{resource}.cilium.io") not in unread:
            continue
        # A kind that cannot be listed stays in the note.
        with suppress(*_UNREADABLE):
            manifests[resource] = list(_objects(context, resource))
            if not manifests[resource]:
                unread.remove(kind)
                report = report._replace(unread_kinds=tuple(unread))
    if any(manifests.values()):
        with suppress(*_UNREADABLE):
            found = cilium.egress_policies(manifests, _services(agent, scope))
            report = report._replace(cilium_egress=tuple(found))
    return report


def _services(agent: str, scope: set[tuple[str, str]] | None) -> set[str]:
    if scope is None:
        return set(map(service_name, connect(agent).items("services")))
    return {service for service, _ in scope}


def _unread_kinds(context: str | None) -> tuple[str, ...] | None:
    try:
        return other_kinds(
            lambda path: json.loads(kubectl(context, "get", "--raw", path, _TIMEOUT))
        )
    except _UNREADABLE:
        return None


@collection_paused()
def _check(
    context: str | None,
    agent: str,
    config: Json,
    scope: set[tuple[str, str]] | None,
    failing_from: FailingFrom,
) -> PolicyReport:
    from replicator.reports.diagnosis.policies.check import check  # noqa: PLC0415 - slow to import

    cluster = str(config["cluster"])
    mode = (config.get("target") or {}).get("mode")
    try:
        report = check(
            cluster,
            partial(_objects, context),
            config.get("networks") or {},
            scope,
            published=_published(agent) if scope is None else (),
            behind_node_ports=(config.get("source") or {}).get("advertise", "pods") != "pods",
            failing_from=failing_from,
        )
    except ReplicatorError as error:
        return PolicyReport(cluster, unchecked=error.message)
    except (ValueError, LookupError, TypeError) as error:
        return PolicyReport(cluster, unchecked=f"an object cannot be parsed: {error!r:.200}")
    if report.restricts_egress and mode in _WITHOUT_SLICES:
        why = f"the check needs imported EndpointSlices, and target.mode is {mode}"
        return report._replace(unchecked=why)
    if report.restricts_egress and _is_enforced_by_aws(context):
        why = "the AWS VPC CNI applies egress rules to ClusterIPs, which the check does not model"
        cure = "for a derived Service or one with a backend, admit its ClusterIP and port in the "
        cure += "clients' egress rules; for a headless Service, admit the remote pod CIDRs"
        return report._replace(blocking=(), unchecked=why, unchecked_cure=cure)
    return report


def _published(agent: str) -> Iterator[tuple[str, str, str]]:
    for item in connect(agent).endpoints(Selection()):
        yield tag_cluster(item), service_name(item), item["address"]


def _is_enforced_by_aws(context: str | None) -> bool:
    """Whether the cluster has PolicyEndpoints, or has their API and the user may not list them."""
    is_served = False
    try:
        is_served = '"policyendpoints"' in kubectl(context, "get", "--raw", _AWS, _TIMEOUT)
        text = kubectl(context, "get", "--raw", f"{_AWS}/policyendpoints?limit=1", _TIMEOUT)
        return any(_items(text))
    except UnreachableError, ValueError, LookupError:
        return is_served


def _objects(context: str | None, resource: str) -> Iterator[Json]:
    """List a resource in all namespaces. With ``--raw``, kubectl does not decode the objects."""
    paths = _PATHS[resource]
    query = dict[str, object](limit=_PAGE)
    while True:
        try:
            url = f"{paths[0]}?{urlencode(query)}"
            text = kubectl(context, "get", "--raw", url, _TIMEOUT)
        except UnreachableError:
            if not (paths := paths[1:]):
                raise
            continue
        page = yield from _items(text)
        if not (token := page["metadata"].get("continue")):
            return
        paths = paths[:1]
        query["continue"] = token


def _items(text: str) -> Generator[Json, None, Json]:
    """Yield the items of a list, and return the rest. Only one item is in memory at a time."""
    text = _MANAGED_FIELDS.sub("", text)
    if (start := _ITEMS.search(text)) is None:  # The items are null.
        whole: Json = json.loads(text)
        return whole
    decode = json.JSONDecoder().raw_decode
    position = start.end()
    while text[position] != "]":
        item, position = decode(text, position)
        yield item
        while text[position] in ", \t\r\n":
            position += 1
    page: Json = json.loads(text[: start.end()] + text[position:])
    return page


def policies_json(report: PolicyReport | None) -> PolicyKeys:
    """Return the keys to add to a command's document."""
    return {"network_policies": report.to_json()} if report else {}


def not_checked(report: PolicyReport) -> str:
    """Say why a cluster's policies were not checked."""
    return f"the NetworkPolicies of {report.cluster} were not checked: {report.unchecked}"


def not_checked_elsewhere(report: PolicyReport) -> str:
    """Say how to check the policies of the other clusters."""
    why = "repeat the command with the --context of each"
    return f"the NetworkPolicies of {listed(report.others)} were not checked: {why}"


def show_policies(report: PolicyReport, *, complete: bool) -> None:
    """Print a warning for each blocking policy, or that the policies were not checked."""
    for finding in report.findings(complete=complete):
        say(f"Warning: {finding.message}.")
        say(f"    {finding.cure}")
    if report.unchecked:
        say(f"Note: {not_checked(report)}.")
    for notice in report.notices():
        say(f"Note: {notice.message}.")
        say(f"    {notice.cure}")
