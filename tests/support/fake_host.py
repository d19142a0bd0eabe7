"""A host for the replication loop that records effects instead of performing them."""

from clusters.model import ServiceKey
from replicator.gossip.replication.effects import Changed, Drop, Notice, Remember, Spoken, Store


class FakeHost:
    """See :class:`~replicator.gossip.replication.loop.Host`."""

    def __init__(self) -> None:
        self.kept: list[Store | Drop | Remember] = []
        self.changed: list[Changed] = []
        self.reviewed: list[frozenset[ServiceKey]] = []
        self.woken: list[int] = []
        self.closed: list[tuple[int, int, str]] = []
        self.notices: list[Notice] = []
        self.is_current = False
        self.spoken_to: list[Spoken] = []

    def persist(self, effect: Store | Drop | Remember) -> None:
        self.kept.append(effect)

    def notify(self, effect: Changed) -> None:
        self.changed.append(effect)

    def review(self, services: frozenset[ServiceKey]) -> None:
        self.reviewed.append(services)

    def wake(self, number: int) -> None:
        self.woken.append(number)

    def close(self, number: int, code: int, reason: str) -> None:
        self.closed.append((number, code, reason))

    def log(self, notice: Notice) -> None:
        self.notices.append(notice)

    def handle_query(self, effect: Spoken) -> None:
        self.spoken_to.append(effect)

    def current(self) -> None:
        self.is_current = True
