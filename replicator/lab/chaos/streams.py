"""Collects committed changes from each agent's watch API, with one thread per agent."""

from collections import deque
from collections.abc import Mapping
from threading import Event, Thread
from typing import Any

from replicator.address import Address
from replicator.errors import ReplicatorError
from replicator.lab.chaos.ledger import Change, Element
from replicator.reports.api.client import AgentClient
from replicator.reports.api.views import Selection

_TIMEOUT_SECONDS = 3600.0
"""Long enough for a paused agent to resume on the same stream."""
_RETRY_SECONDS = 0.1


def change_of(event: Mapping[str, Any]) -> Change:
    """Parse a ``/v1/watch`` event."""
    item = event["item"]
    element = Element(event["origin"], item["service"], item["address"])
    return Change(element, gone=event["op"] == "remove")


class Streams:
    """Watches all agents and reconnects after restarts."""

    def __init__(self, agents: Mapping[str, Address]) -> None:
        self._received: dict[str, deque[Change]] = {region: deque() for region in agents}
        self._over = Event()
        self._agents = agents

    def start(self) -> None:
        for region in self._agents:
            Thread(target=self._follow, args=(region,), name=f"watch-{region}", daemon=True).start()

    def stop(self) -> None:
        """Stop reconnecting. Open streams end when their agents exit."""
        self._over.set()

    def _follow(self, region: str) -> None:
        client = AgentClient(self._agents[region], patience=_TIMEOUT_SECONDS)
        while not self._over.wait(_RETRY_SECONDS):
            try:
                for event in client.watch(Selection()):
                    self._received[region].append(change_of(event))
            except ReplicatorError:
                continue  # expected during a fault

    def take(self, region: str) -> tuple[Change, ...]:
        """Return the changes that a region committed since the last call."""
        heard = self._received[region]
        return tuple(heard.popleft() for _ in range(len(heard)))
