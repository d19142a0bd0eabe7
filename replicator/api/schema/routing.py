"""The JSON of ``routing`` in ``/v1/status``."""

from __future__ import annotations

from typing_extensions import TypedDict


class ServiceSample(TypedDict):
    """A number of services and the first few of their names."""

    count: int
    names: list[str]


class RouteSummary(TypedDict):
    """Where traffic goes and why. ``fault``: a cluster is stale, unreachable or unusable."""

    outcome: str
    active: list[str]
    causes: dict[str, str]
    fault: bool
    since: str
    message: str


class AffectedServices(RouteSummary):
    """Services that share one abnormal route."""

    outputs: list[str]
    services: ServiceSample


class UnreachableZone(TypedDict):
    """A zone of a remote cluster that fails probes while another zone accepts them."""

    zone: str
    since: str


class PathRow(TypedDict):
    """The probe verdict on a remote cluster.

    ``blocked`` means that probes are sent but none has succeeded. ``recovering`` means that an
    unreachable cluster accepts probes again. ``serves`` are the services whose clients go to the
    cluster, other than as a last resort.

    ``at_risk`` are the services whose clients go to this cluster and only to blocked ones.
    """

    cluster: str
    state: str
    since: str | None
    detail: str
    blocked: bool
    recovering: bool
    serves: ServiceSample
    at_risk: ServiceSample
    unreachable_zones: list[UnreachableZone]


class ServiceWarning(TypedDict):
    """A Warning Event's reason and message, and the services that currently have it."""

    reason: str
    message: str
    services: ServiceSample


class Restriction(TypedDict):
    """A drain, evacuation or weight in force, whether or not it moves any traffic now.

    ``kind`` is drain, evacuate or weight. A null ``service`` means all services.
    """

    kind: str
    cluster: str
    service: str | None
    setting: str | int
    by: str
    at: str
    ends: str | None
    reason: str


class RoutingStatus(TypedDict):
    """Client impact in one cluster, worst first. ``outcomes`` counts each service once.

    ``fallback_candidate`` is a service that would gain from ``target.fallback``, if that is unset.
    """

    outcomes: dict[str, int]
    affected: list[AffectedServices]
    affected_omitted: int
    paths: list[PathRow]
    warnings: list[ServiceWarning]
    restrictions: list[Restriction]
    restrictions_omitted: int
    fallback_candidate: str | None
