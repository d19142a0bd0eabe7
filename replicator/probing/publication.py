"""The endpoints that one cluster publishes for one service, and those that probes can test."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property

from clusters.model import Endpoint, ServiceKey
from replicator.probing.ports import probed_numbers, skips_port

_ZONE_LENGTH = 253
_NODE_PORTS = range(30000, 32768)


class Publication:
    """A snapshot. Most of its properties are needed only after a failure."""

    def __init__(self, key: ServiceKey, endpoints: Sequence[Endpoint], *, opted_out: bool) -> None:
        self.key = key
        self._endpoints, self._opted_out = endpoints, opted_out
        self.probed = [
            one
            for one in (() if opted_out else endpoints)
            if one.ready and one.serving and not one.terminating and probed_numbers(one.ports)
        ]
        """With ``publishNotReadyAddresses``, a pod is ready even though it does not serve."""

    @cached_property
    def probed_pods(self) -> set[str]:
        """The identities of the probed pods; see :func:`pod_of`."""
        return {pod_of(self.key, one) for one in self.probed}

    @cached_property
    def fully_probed(self) -> bool:
        """Whether probes can test every port."""
        ports = {one.ports for one in self._endpoints}
        return not self._opted_out and not any(map(skips_port, ports))

    @property
    def unprobeable(self) -> bool:
        """Whether there are endpoints, but none could be probed even if it were ready."""
        if self.probed or not self._endpoints:
            return False
        return self._opted_out or not any(probed_numbers(one.ports) for one in self._endpoints)

    @cached_property
    def nodes(self) -> dict[str | None, set[str]]:
        """The nodes whose endpoints may get traffic, by zone. None has those of all zones."""
        found: dict[str | None, set[str]] = {}
        for one in self._endpoints:
            for zone in (None, zone_of(one)) if one.ready or one.serving else ():
                found.setdefault(zone, set()).add(one.node or one.address)
        return found

    @cached_property
    def terminating(self) -> set[str | None]:
        """The zones in which a terminating pod still serves."""
        return {zone_of(one) for one in self._endpoints if one.terminating and one.serving}


def zone_of(endpoint: Endpoint) -> str | None:
    """Return an endpoint's zone; None if it is missing or too long to be a label value."""
    zone = endpoint.zone
    return zone if zone and len(zone) <= _ZONE_LENGTH else None


def pod_of(key: ServiceKey, endpoint: Endpoint) -> str:
    """Identify what listens at an endpoint, across Services and address families if possible."""
    if endpoint.pod:
        return f"{key.namespace}/{endpoint.pod}"
    # One node's address leads to different pods for each service.
    if any(number in _NODE_PORTS for number in probed_numbers(endpoint.ports)):
        return f"{key} {endpoint.address}"
    return endpoint.address
