"""Detects Cilium, on older releases of which fallback endpoints can break failover.

Every authenticated client may use API discovery. It cannot tell whether Cilium replaces kube-proxy,
or whether only its CRDs remain. Cilium's DaemonSet gives the release, if the agent may read it.

The same poll notices Calico, whose eBPF mode ignores fallback endpoints. That changes only reports.

The leader checks every minute. While a check is pending or failing, it keeps the state of the
existing slices.
"""

import re
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress

from clusters.errors import ClusterError
from clusters.model import Manifest, ServiceKey
from clusters.runtime.clock import Clock
from clusters.runtime.problem import Problem
from replicator.failover.controllers.inventory import Inventory

_API_VERSION = "cilium.io/v2"
"""Tetragon, which runs on any CNI, uses only other versions of the group."""
_ALSO_WITHOUT_CILIUM = frozenset({"ciliumendpoints", "ciliumidentities"})
"""Retina registers these on other CNIs. Every other resource counts, because none is certain: GKE
withholds the policies, and Cilium can run without CiliumNodes."""
_GKE_API_VERSION = "networking.gke.io/v1"
"""GKE serves an unknown subset of Cilium's resources, so each of them counts there."""
_CALICO_API_VERSIONS = "crd.projectcalico.org/v1", "projectcalico.org/v3"
_INTERVAL_SECONDS = 60.0
_RETRY_SECONDS = 5.0

type _Discovery = Callable[[str], Awaitable[frozenset[str]]]
type _DaemonSets = Callable[[str], Awaitable[list[Manifest]]]
_DAEMON_SET = "cilium"
_CONTAINER = "cilium-agent"
_TAG = re.compile(r":v?(\d+)\.(\d+)\.(\d+)(?:@sha256:\w+)?$")
"""A suffix marks a prerelease or a vendor's build, of which nothing is known."""
_FIRST_FIXED_PATCHES = {(1, 18): 15, (1, 19): 9, (1, 20): 3}


async def _has_cilium(api_resources: _Discovery) -> bool:
    resources = await api_resources(_API_VERSION)
    return bool(
        resources - _ALSO_WITHOUT_CILIUM or (resources and await api_resources(_GKE_API_VERSION))
    )


class CiliumCheck:
    """Resolves ``target.fallback: auto``, and warns about ``true`` on an unfixed Cilium."""

    def __init__(self, inventory: Inventory, clock: Clock, reroute: Callable[[], None]) -> None:
        self._inventory = inventory
        self._clock = clock
        self._reroute = reroute
        self._automatic = inventory.settings.fallback == "auto"
        self._is_safe = True
        self._error = ""

    async def run(self, api_resources: _Discovery, daemon_sets: _DaemonSets | None = None) -> None:
        """Poll until cancelled. Without ``daemon_sets``, Cilium's release is unknown."""
        inventory = self._inventory
        inventory.has_cilium = inventory.has_cilium or None
        while not inventory.listed:  # Listing would overwrite the result.
            await self._clock.sleep(_RETRY_SECONDS)
        while True:
            try:
                self._note(found=await _has_cilium(api_resources))
                self._is_safe = not inventory.has_cilium or await self._is_fixed(daemon_sets)
            except ClusterError as error:
                self._error = error.message
                await self._clock.sleep(_RETRY_SECONDS)
                continue
            if self._automatic and inventory.fallback != self._is_safe:
                inventory.fallback = self._is_safe
                self._reroute()
            await self._look_for_calico(api_resources)
            await self._clock.sleep(_INTERVAL_SECONDS)

    def _note(self, *, found: bool) -> None:
        """Record the result, which decides on fallback endpoints under a Local traffic policy."""
        inventory = self._inventory
        # A finding is final, because a starting API server can omit CRDs.
        if inventory.has_cilium or found == inventory.has_cilium:
            return
        inventory.has_cilium = found
        written = set[ServiceKey]().union(*inventory.written_clusters().values())
        services = (inventory.source.local(key).global_service for key in written)
        if inventory.fallback and any(service and service.node_local for service in services):
            self._reroute()

    async def _is_fixed(self, daemon_sets: _DaemonSets | None) -> bool:
        if daemon_sets is None:
            return False
        was_fixed = self._automatic and self._inventory.fallback
        return _is_fixed(await daemon_sets(_DAEMON_SET), was_fixed=was_fixed)

    async def _look_for_calico(self, api_resources: _Discovery) -> None:
        for version in _CALICO_API_VERSIONS:
            if not self._inventory.has_calico:
                with suppress(ClusterError):  # The next poll asks again.
                    self._inventory.has_calico = bool(await api_resources(version))

    def problems(self) -> Iterator[Problem]:
        """Yield the warnings for ``status``, ``doctor`` and the log."""
        if self._inventory.settings.fallback is True and not self._is_safe:
            yield Problem(
                "fallback_on_cilium",
                "target.fallback is true on Cilium, where fallback endpoints can break failover "
                "before 1.18.15, 1.19.9 and 1.20.3",
                "on an affected release, set target.fallback to auto and then restart Cilium; "
                "if Cilium was uninstalled, delete its CRDs and restart the agents",
            )
        if self._inventory.has_cilium is None and self._automatic and self._error:
            state = "on" if self._inventory.fallback else "off"
            yield Problem(
                "fallback_undecided",
                f"fallback endpoints stay {state}, because API discovery fails: {self._error}",
                "let the agent get /apis and /apis/*, or set target.fallback to true or false",
            )


def _is_fixed(daemon_sets: Sequence[Manifest], *, was_fixed: bool) -> bool:
    """Whether every node is known to run a fixed release.

    During a rollout, some nodes still have the previous one, for which ``was_fixed`` stands.
    """
    if not daemon_sets or not all(map(_has_fixed_image, daemon_sets)):
        return False
    return was_fixed or all(map(_is_rolled_out, daemon_sets))


def _has_fixed_image(daemon_set: Manifest) -> bool:
    containers = daemon_set["spec"]["template"]["spec"]["containers"]
    images = (container["image"] for container in containers if container["name"] == _CONTAINER)
    if (tag := _TAG.search(next(images, ""))) is None:
        return False
    major, minor, patch = map(int, tag.groups())
    if (major, minor) in _FIRST_FIXED_PATCHES:
        return patch >= _FIRST_FIXED_PATCHES[major, minor]
    return (major, minor) > max(_FIRST_FIXED_PATCHES)


def _is_rolled_out(daemon_set: Manifest) -> bool:
    """Whether no pod has an earlier template. A new node whose pod is pending does not count."""
    status = daemon_set.get("status") or {}
    is_observed = status.get("observedGeneration") == daemon_set["metadata"].get("generation")
    updated: int = status.get("updatedNumberScheduled", 0)
    scheduled: int = status.get("currentNumberScheduled", 0)
    return is_observed and updated >= scheduled
