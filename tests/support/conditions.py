"""Builds routing conditions from flat fields."""

from dataclasses import fields, replace

from replicator.failover.routing.model import HEALTHY, Probed

_PROBED = {field.name for field in fields(Probed)}


def condition_with(base=HEALTHY, /, **changes):
    """Return ``base`` with other decisions or probe results."""
    probed = {name: changes.pop(name) for name in _PROBED & changes.keys()}
    return replace(base, probed=replace(base.probed, **probed), **changes)
