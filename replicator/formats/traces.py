"""Why clients have no endpoint, as JSON; see :mod:`replicator.reports.diagnosis.trace`."""

from typing import NotRequired, TypedDict

MAX_TRACED = 100
"""The services per list. This bounds the time for which a response blocks the event loop."""


class TraceRow(TypedDict):
    """The first broken step between a cluster's clients and the pods of some services.

    ``clusters`` are where the step is broken. ``clients`` names the affected ports or address
    families, and is empty if all are affected. ``fault`` means that a ready pod is published and
    no valid failover list excludes it. ``not_exporting`` are the clusters that might have the
    Service without exporting it. ``unready`` means that a permitted cluster has pods that are
    neither ready nor terminating, so the service was not scaled to zero.
    """

    step: str
    clusters: list[str]
    message: str
    cure: str
    fault: bool
    clients: str
    not_exporting: list[str]
    details: list[str]
    services: list[str]
    unready: NotRequired[bool]


class Unexported(TypedDict):
    """A service that is not exported, and how to export it.

    An empty ``cause`` means that its Service has ready pods.
    """

    service: str
    cure: str
    cause: NotRequired[str]


class Traces(TypedDict):
    """The services whose clients have no endpoint, or would have none without the local pods.

    ``untraced`` counts the services that may be unserved, but exceed the limit of one response.
    ``unexported`` lists only services that another cluster exports.
    """

    unserved: list[TraceRow]
    unprotected: list[TraceRow]
    untraced: int
    unexported: list[Unexported]
