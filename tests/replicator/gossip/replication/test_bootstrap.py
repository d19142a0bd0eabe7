"""Property 19: a bootstrap over a slow link completes only if the link is faster than the churn.

Only distinct elements count, because an element that changes again before it is sent is sent once.
The bandwidth that the churn leaves carries the state, and neither side buffers more than the state.
"""

import pytest

from clusters.model import ServiceKey
from crdt import ZERO
from tests.support.replica_mesh import ReplicaMesh
from tests.support.slow_cases import slow_after_first

SERVICES, EACH = 40, 5
STATE = SERVICES * (EACH + 1)
"""The number of elements: each service's endpoints and its export."""
DELAY, FRAMES, FRAME_BYTES = 0.5, 20, 94
ENTRIES_PER_SECOND = FRAMES / DELAY - 5
"""Each frame in flight carries one entry, except for a few heartbeats."""
SETUP_SECONDS = 4 * DELAY
"""One delay each for the Hello, the advert, the Want and the first entry."""


class SlowBootstrap:
    """mesa bootstraps fjord's origin while ``rate`` of its elements change per second.

    The services change in turn, all endpoints at once, so no element changes twice within ``STATE /
    rate`` seconds.
    """

    def __init__(self, rate: float) -> None:
        self.mesh = ReplicaMesh("fjord", "mesa", chunk_bytes=1)
        self.mesh.window = FRAMES * FRAME_BYTES
        self.rate, self.turn, self.until = rate, 0, 0.0
        for number in range(SERVICES):
            self.mesh["fjord"].set_endpoints(*self.addresses(number), key=self.key(number))
        for node in self.mesh.nodes.values():
            node.publish()
        self.mesh.connect("fjord", "mesa", DELAY)
        self.most = 0
        """The peak number of staged entries."""

    @staticmethod
    def key(number: int) -> ServiceKey:
        return ServiceKey("shop", f"s{number}")

    @staticmethod
    def addresses(number: int) -> list[str]:
        return [f"10.1.{number}.{at}" for at in range(EACH)]

    def churn(self, seconds: float) -> None:
        """Keep changing services for ``seconds``."""
        self.until = self.mesh.now + seconds
        self._change()

    def _change(self) -> None:
        if self.mesh.now < self.until:
            rounds, number = divmod(self.turn, SERVICES)
            self.turn += 1
            addresses = self.addresses(number)
            ready = rounds % 2 == 1
            self.mesh["fjord"].publish(*addresses, key=self.key(number), ready=ready)
            self.mesh.at(EACH / self.rate, self._change)

    def done(self) -> bool:
        """Return whether mesa has committed a state of fjord."""
        return self.mesh["mesa"].version("fjord") > ZERO

    def run(self, seconds: float) -> None:
        """Advance the time by ``seconds``, or until the bootstrap completes."""
        end = self.mesh.now + seconds
        while not self.done() and self.mesh.now < end:
            self.mesh.run(0.1)
            remote = next(iter(self.mesh["mesa"].replica.remotes.values()), None)
            if remote is not None and remote.intake.staging is not None:
                self.most = max(self.most, len(remote.intake.staging.entries))

    def sent(self) -> int:
        """Count the entries that were sent to mesa."""
        return sum(sent.entries for sent in self.mesh.transfers("mesa"))


@pytest.mark.extended
@pytest.mark.covers("P19")
@pytest.mark.parametrize("rate", [10.0, 20.0, 30.0])
def test_bootstrap_completes_while_churn_is_below_the_link_bandwidth(
    rate: float,
) -> None:
    bootstrap = SlowBootstrap(rate)
    bootstrap.churn(120.0)
    bootstrap.run(SETUP_SECONDS + STATE / (ENTRIES_PER_SECOND - rate))
    assert bootstrap.done()
    assert bootstrap.most <= STATE


@pytest.mark.extended
@pytest.mark.covers("P19")
@pytest.mark.parametrize("rate", slow_after_first([45.0, 90.0]))
def test_bootstrap_starved_by_churn_completes_once_the_churn_stops(
    rate: float,
) -> None:
    bootstrap = SlowBootstrap(rate)
    bootstrap.churn(40.0)
    bootstrap.run(40.0)
    assert not bootstrap.done()
    assert bootstrap.sent() >= 4 * STATE, "the link must have been busy"
    bootstrap.run(SETUP_SECONDS + STATE / ENTRIES_PER_SECOND)
    assert bootstrap.done()
    assert bootstrap.most <= STATE, "only one value per element may be staged"
