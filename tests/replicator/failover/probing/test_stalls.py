"""When late ticks count as a series of stalls."""

from itertools import accumulate

import pytest

from replicator.failover.probing.stalls import Stalls


def on_time(seconds):
    return [0.25] * int(4 * seconds)


@pytest.mark.parametrize(
    ("gaps", "are_repeating"),
    [
        pytest.param([30], False, id="one long stall"),
        pytest.param([1.25, 1.25], False, id="ticks that are just one second late"),
        pytest.param([1.5, 1.5], True, id="two stalls in a row"),
        pytest.param([2, *on_time(9.75), 2], True, id="two stalls within ten seconds"),
        pytest.param([2, *on_time(10), 2], False, id="two stalls ten seconds apart"),
        pytest.param([2, 2, *on_time(9.75)], True, id="a short calm after a series"),
        pytest.param([2, 2, *on_time(10)], False, id="ten calm seconds after a series"),
    ],
)
def test_stalls_repeat_only_without_ten_calm_seconds_between_or_after_them(gaps, are_repeating):
    stalls = Stalls()
    for now in accumulate(gaps, initial=100.0):
        stalls.tick(now)
    assert stalls.are_repeating is are_repeating
