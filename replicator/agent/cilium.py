"""Detects Cilium, on most releases of which fallback endpoints can break failover.

Every authenticated client may list the API groups, so detection needs no further RBAC. It cannot
tell Cilium's version, or whether Cilium replaces kube-proxy.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterator

from clusters.clock import Clock
from clusters.errors import ClusterError
from clusters.problem import Problem
from replicator.controllers.inventory import Inventory

_API_GROUP = "cilium.io"
_INTERVAL_SECONDS = 60.0
_RETRY_SECONDS = 5.0


class CiliumCheck:
    """Resolves ``target.fallback: auto``, and warns about ``true`` on Cilium."""

    def __init__(self, inventory: Inventory, clock: Clock, reroute: Callable[[], None]) -> None:
        self._inventory, self._clock, self._reroute = inventory, clock, reroute
        self._automatic = inventory.settings.fallback == "auto"
        self._found: bool | None = None
        self._error = ""

    async def run(self, api_groups: Callable[[], Awaitable[Collection[str]]]) -> None:
        """Poll until Cilium is found.

        A finding is final, because a starting API server can omit the groups of CRDs.
        """
        while not self._inventory.listed:  # Listing would overwrite the result.
            await self._clock.sleep(_RETRY_SECONDS)
        while not self._found:
            try:
                self._found = _API_GROUP in await api_groups()
            except ClusterError as error:
                self._error = error.message
                await self._clock.sleep(_RETRY_SECONDS)
                continue
            safe = not self._found
            if self._automatic and self._inventory.fallback != safe:
                self._inventory.fallback = safe
                self._reroute()
            await self._clock.sleep(_INTERVAL_SECONDS)

    def problems(self) -> Iterator[Problem]:
        """Yield the warnings for ``status``, ``doctor`` and the log."""
        if self._found and not self._automatic:
            yield Problem(
                "fallback_on_cilium",
                "target.fallback is true on Cilium, where fallback endpoints can break failover "
                "before 1.18.15, 1.19.9 and 1.20.3",
                "on an affected release, set target.fallback to auto and then restart Cilium",
            )
        if self._found is None and self._automatic and self._error:
            state = "on" if self._inventory.fallback else "off"
            yield Problem(
                "fallback_undecided",
                f"fallback endpoints stay {state}, because API discovery fails: {self._error}",
                "let the agent get /apis, or set target.fallback to true or false",
            )
