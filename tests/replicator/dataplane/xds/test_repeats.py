import pytest

from replicator.dataplane.xds.repeats import Repeats
from tests.support.clock import FakeClock


def answers(pause, latency=0.0):
    """Repeat a request six times, each ``pause`` seconds after the previous exchange."""
    clock = FakeClock()
    repeats, found = Repeats(clock.monotonic), []
    for _ in range(6):
        found.append(repeats.admit())
        if found[-1]:
            clock.advance(latency)
            repeats.replied()
        clock.advance(pause)
    return found


@pytest.mark.parametrize("latency", [0, 20])
def test_requests_within_a_second_of_the_last_exchange_are_answered_three_times(latency):
    assert answers(0.9, latency) == [True] * 3 + [False] * 3


def test_requests_over_a_second_apart_are_all_answered():
    assert answers(1.1) == [True] * 6
