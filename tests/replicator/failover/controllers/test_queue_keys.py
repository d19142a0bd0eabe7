"""The keys of services, companions and Events in the plan writer's queue."""

import pytest

from clusters.companion_marks import Companion, Purpose
from clusters.model import ServiceKey
from replicator.failover.controllers.queue_keys import QueuedEvent, companion_key, event_key, queued

NAMES = ["cart", "events", "nodes", "health"]


@pytest.mark.parametrize("name", NAMES)
def test_the_key_of_a_service_stands_for_that_service(name):
    assert queued(ServiceKey("shop", name)) == ServiceKey("shop", name)


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("purpose", Purpose)
def test_a_companion_is_recognized_whatever_its_service_is_called(name, purpose):
    companion = Companion(ServiceKey("shop", name), purpose)
    key = companion_key(companion)
    assert str(key) == f"shop/{name}/{purpose}"
    assert queued(key) == companion


@pytest.mark.parametrize("name", ["cart.18a4f", "nodes.18a4f", "cart.18a4f.nodes"])
def test_an_event_is_not_taken_for_a_companion_of_a_service_named_events(name):
    event = QueuedEvent("shop", name)
    assert queued(event_key(event)) == event
