"""The keys of the plan writer's queue, which holds services, their companions and Events.

A service's key is its own, such as ``shop/cart``. The others have a slash in their name, which no
Service has: ``shop/cart/nodes`` for a companion, and ``shop/events/cart.18a4f`` for an Event.
"""

from dataclasses import dataclass

from clusters.companion_marks import Companion, Purpose
from clusters.model import ServiceKey

_PURPOSES = {purpose.value: purpose for purpose in Purpose}


@dataclass(frozen=True, slots=True)
class QueuedEvent:
    """An Event that waits to be written. Its name has a dot, so it is never a purpose."""

    namespace: str
    name: str


def companion_key(companion: Companion) -> ServiceKey:
    service = companion.service
    return ServiceKey(service.namespace, f"{service.name}/{companion.purpose}")


def event_key(event: QueuedEvent) -> ServiceKey:
    return ServiceKey(event.namespace, f"events/{event.name}")


def queued(key: ServiceKey) -> ServiceKey | Companion | QueuedEvent:
    """Return the service, companion or Event that a key stands for."""
    name, _, rest = key.name.partition("/")
    if not rest:
        return key
    if rest in _PURPOSES:
        return Companion(ServiceKey(key.namespace, name), _PURPOSES[rest])
    return QueuedEvent(key.namespace, rest)
