"""Deprecated settings of release 0.1, which are still accepted with a warning."""

from __future__ import annotations

from collections.abc import Iterator

from replicator.transport.overload.link_limiter import Bounds

_IGNORED = ("frame", "entry", "handshakes", "handshakes_per_address")
ENDPOINTSLICES = (
    "target.mode: endpointslices is deprecated and supports neither global Services nor "
    "ServiceImports; use target.mode: mcs"
)
DIRECTORY_LEASE = (
    "lease.enabled is deprecated with a directory source: further agents only wait for a file "
    "lock, and serve nothing until they have it; run one agent and remove the setting"
)
OWN_PEER = (
    "peers: the entry for this cluster is ignored, because a standby no longer connects to "
    "the leader; remove it"
)


def ignored_limits(limits: Bounds) -> Iterator[str]:
    """Yield a warning for each ignored limit that is set."""
    for name in _IGNORED:
        if getattr(limits, name) is not None:
            yield f"limits.{name} is ignored because it is no longer configurable; remove it"
