"""Property: a list plus the watched changes equals a later list, across reconnections."""

from hypothesis import given
from hypothesis import strategies as st

from clusters.model import ServiceKey
from crdt import OriginSet, Stamp, StampClock
from replicator.agent.feed import Feed
from replicator.errors import LaggedError
from replicator.formats import Json
from replicator.formats.items import item_of
from replicator.gossip.origins.elements import elements_of
from replicator.gossip.origins.own_origin import OwnOrigin
from testbed.signers import FakeSigner
from tests.support.clock import FakeClock
from tests.support.replica_mesh import local

KEYS = (ServiceKey("shop", "cart"), ServiceKey("shop", "pay"))
Listed = dict[str, Json]


def name(item: Json) -> str:
    """Return the key that identifies an endpoint."""
    return " ".join(str(item[field]) for field in ("namespace", "service", "address", "ports"))


class ChangingCluster:
    """A cluster and its agent's change feed."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.feed = Feed(self.clock, limit=6)
        signer = FakeSigner("fjord")
        self.own = OwnOrigin("fjord", signer, epoch=1, clock=StampClock(), elements=OriginSet())

    def state(self, key: ServiceKey, octets: set[int], ready: bool) -> None:  # noqa: FBT001
        """Reconcile one service and publish the result."""
        service = local(*(f"10.0.0.{octet}" for octet in octets), key=key, ready=ready)
        self.own.state(key, elements_of("fjord", service), self.clock.wall_ns())
        batch = self.own.seal(self.clock.wall_ns())
        self.own.published()
        self.feed.tell("fjord", batch.changes, 0.0)

    def listed(self) -> Listed:
        """Return the current endpoint list."""
        items = [
            item_of(key, endpoint, Stamp(at, "fjord")) | {"cluster": "fjord"}
            for key in KEYS
            for at, endpoint in self.own.index.visible(key)
        ]
        return {name(item): item for item in items}


class Reader:
    """Lists once, then watches, and relists only after a lagged error."""

    def __init__(self, owner: ChangingCluster) -> None:
        self._owner = owner
        self._begin()

    def _begin(self) -> None:
        self.known, self._place = self._owner.listed(), self._owner.feed.place

    def read(self, most: int) -> int:
        """Apply up to ``most`` changes, then disconnect. Return their number."""
        try:
            found = self._owner.feed.after(self._place)[:most]
        except LaggedError:
            self._begin()
            return 1
        for self._place, change in found:
            if change is not None and change["op"] == "add":
                self.known[name(change["item"])] = change["item"]
            elif change is not None:
                del self.known[name(change["item"])]
        return len(found)


STATES = st.tuples(st.sampled_from(KEYS), st.sets(st.integers(1, 4)), st.booleans())


@given(st.lists(STATES | st.integers(0, 4), max_size=30))
def test_a_list_plus_watched_changes_equals_the_current_list(
    steps: list[tuple[ServiceKey, set[int], bool] | int],
) -> None:
    owner = ChangingCluster()
    reader = Reader(owner)
    for step in steps:
        if isinstance(step, int):
            reader.read(step)
        else:
            owner.state(*step)
    while reader.read(3):
        pass
    assert reader.known == owner.listed()
