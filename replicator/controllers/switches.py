"""Compares a planned write with a newer plan by the endpoints that they turn on and off."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from clusters.model import ChangeOp, Manifest, SliceChange
from replicator.controllers.gap_guard import Audience, audience
from replicator.controllers.own_slices import ready_addresses, serving_addresses

_Use = tuple[Audience, str, str]
"""The clients of an endpoint, a condition that is true for it, and its address."""


class Switches(NamedTuple):
    """The endpoint conditions that some writes set and clear."""

    on: set[_Use]
    off: set[_Use]

    def agree_with(self, newer: Switches) -> bool:
        """Whether ``newer`` turns off all that these turn off, and on some that these turn on."""
        return self.off <= newer.off and (not self.on or not self.on.isdisjoint(newer.on))


def switches(changes: Iterable[SliceChange], owned: Sequence[Manifest]) -> Switches:
    """Return what ``changes`` do to the endpoints in a service's ``owned`` objects."""
    slices = {one["metadata"]["name"]: one for one in owned if one["kind"] == "EndpointSlice"}
    found = Switches(set(), set())
    for change in changes:
        if change.kind == "EndpointSlice":
            before = _uses(slices[change.name]) if change.name in slices else set()
            after = set() if change.op is ChangeOp.DELETE else _uses(change.manifest)
            found.on.update(after - before)
            found.off.update(before - after)
    return found


def _uses(manifest: Manifest) -> set[_Use]:
    clients = audience(manifest)
    ready = {(clients, "ready", address) for address in ready_addresses(manifest)}
    return ready | {(clients, "serving", address) for address in serving_addresses(manifest)}
