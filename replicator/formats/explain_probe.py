"""The JSON of ``POST /v1/probe``, which ``explain --probe`` calls."""

from typing import TypedDict

from replicator.formats.mtu import MtuResult


class ProbeRequest(TypedDict):
    """The service to probe. A non-null ``address`` selects one of its imported endpoints."""

    namespace: str
    service: str
    address: str | None


class ProbeResult(TypedDict):
    """One connection. ``result`` is accepted, timeout, refused, no_route or local_error."""

    cluster: str
    zone: str | None
    node: str | None
    address: str
    port: int
    result: str
    rtt_ms: float | None


class ProbeSkip(TypedDict):
    """Endpoints or ports of a remote cluster that were not probed, and why."""

    cluster: str
    reason: str
    message: str


class ProbeReport(TypedDict):
    """``ok`` means that connections were made, all were accepted and no black hole was found."""

    ok: bool
    results: list[ProbeResult]
    skipped: list[ProbeSkip]
    mtu: list[MtuResult]
