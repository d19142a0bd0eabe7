"""The JSON of ``explain``, which :mod:`replicator.reports.views.explain` builds."""

from typing import NotRequired, TypedDict

from replicator.formats.errors import ErrorText
from replicator.formats.items import EndpointItem
from replicator.formats.routing import RouteSummary
from replicator.formats.traces import TraceRow


class RoutedZone(TypedDict):
    """A zone with endpoints of a service. ``state`` is active, fallback, standby or excluded."""

    zone: str
    state: str


class RoutedCluster(TypedDict):
    """One cluster's part of a route. ``ready`` is as published, ``in_use`` is after routing.

    ``fallback`` counts the endpoints that kube-proxy or an xDS client fails over to by itself.
    """

    cluster: str
    state: str
    reason: str
    path: str | None
    endpoints: int
    ready: int
    in_use: int
    fallback: int
    unreachable_zones: list[str]
    unreachable_nodes: NotRequired[list[str]]
    zones: list[RoutedZone]
    weight: int
    message: str


class ExplainedRoute(RouteSummary):
    """The route of one output of a service."""

    output: str
    title: str
    policy: str
    clusters: list[RoutedCluster]


class Place(TypedDict):
    """An EndpointSlice that contains an address."""

    object: str
    version: str
    ready: bool


class ExplainedEndpoint(TypedDict):
    """An endpoint's origin, replication status and local write status."""

    item: EndpointItem
    cluster: str
    epoch: str
    head: str | None
    signed_by: str | None
    committed_at: str | None
    committed_in: dict[str, bool | None]
    written: list[Place]
    why: str | None
    told: list[str]


class OptInKeys(TypedDict):
    """The keys of an explanation that other clusters ask for."""

    export_cure: str
    export_cause: str
    failed_opt_ins: list[ErrorText]


class Explanation(TypedDict):
    """An explanation of which endpoints of a service local clients get, and why.

    ``service_exists`` means that this cluster has a Service of that name, exported or not.
    ``cause`` says why clients have no working endpoint, and is null if they have one.
    ``export_cure`` says how to export a Service that has ready pods but is not exported, or how to
    repair ``export_cause``. ``failed_opt_ins`` are this cluster's ServiceExports and annotations
    for the service that have no effect. ``out_of_use`` repeats the warning, if any, that ready pods
    get no traffic because of their ports. ``unexplained`` means that an internal error, which the
    warnings describe, has left the routes and endpoints empty.
    """

    cluster: str
    namespace: str
    service: str
    service_exists: bool
    cause: NotRequired[TraceRow | None]
    out_of_use: NotRequired[str]
    unexplained: bool
    export_cure: NotRequired[str]
    export_cause: NotRequired[str]
    failed_opt_ins: NotRequired[list[ErrorText]]
    address: str | None
    endpoints: list[ExplainedEndpoint]
    told: list[str]
    notes: list[str]
    routes: list[ExplainedRoute]
    warnings: list[str]
    last_known: dict[str, list[str]]
