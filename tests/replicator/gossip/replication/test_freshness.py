"""The freshness of an origin, and percentiles of its commit latency."""

import pytest

from replicator.gossip.origins.commits import Commit, Commits
from replicator.reports.views.clusters import Freshness, milliseconds, state_of


@pytest.mark.covers("P36")
@pytest.mark.parametrize(
    ("age", "direct", "state"),
    [
        (None, True, Freshness.UNKNOWN),
        (0.0, True, Freshness.FRESH),
        (4.9, True, Freshness.FRESH),
        (5.0, True, Freshness.LAGGING),
        (24.9, False, Freshness.FRESH),
        (25.0, False, Freshness.LAGGING),
        (59.9, True, Freshness.LAGGING),
        (60.0, True, Freshness.STALE),
        (60.0, False, Freshness.STALE),
    ],
)
def test_an_origin_is_fresh_lagging_or_stale_by_its_age(
    age: float | None, state: Freshness, *, direct: bool
) -> None:
    assert state_of(age, direct=direct, stale_after=60.0) is state


def test_latency_percentiles_cover_the_last_thousand_commits() -> None:
    times = Commits()
    assert times.summary() == {"p50": None, "p95": None, "p99": None, "max": None, "count": 0}
    times.add(Commit(1, 1, 9.0))
    for number in range(1000):
        times.add(Commit(1, 1, number / 1000))
    assert times.summary() == {
        "p50": 500.0,
        "p95": 950.0,
        "p99": 990.0,
        "max": 999.0,
        "count": 1001,
    }


def test_single_latency_sample_is_every_percentile() -> None:
    times = Commits()
    times.add(Commit(1, 1, 0.25))
    assert set(times.summary().values()) == {250.0, 1}


def test_nanoseconds_are_shown_as_milliseconds() -> None:
    assert milliseconds(1_234_567) == 1.235
