"""Tracking when each cluster last sent a heartbeat."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from replicator.failover.routing.heartbeats import STATIC_SECONDS, Heartbeats, Liveness

START, LIMIT = 1000.0, 60.0
HEARD, UNSURE, SILENT = Liveness.HEARD, Liveness.UNSURE, Liveness.SILENT


@pytest.mark.covers("EC79")
def test_cluster_restored_from_disk_counts_as_live_only_after_its_second_heartbeat() -> None:
    silence = Heartbeats(START, LIMIT, ["fjord"])
    assert silence.liveness("fjord", LIMIT, START) is UNSURE
    assert silence.unheard == {"fjord"}
    silence.note({"fjord": START + 1})
    assert silence.unheard == frozenset()
    assert silence.liveness("fjord", LIMIT, START + 1) is UNSURE
    silence.note({"fjord": START + 2})
    assert silence.liveness("fjord", LIMIT, START + 2) is HEARD


def test_new_cluster_counts_as_live_from_its_first_heartbeat() -> None:
    silence = Heartbeats(START, LIMIT)
    silence.note({"fjord": START + 500})
    assert silence.liveness("fjord", LIMIT, START + 500) is HEARD
    assert silence.is_steady("fjord", 15.0, START + 500)


def test_cluster_restored_from_disk_becomes_stale_if_no_heartbeat_arrives_in_time() -> None:
    silence = Heartbeats(START, LIMIT, ["fjord"])
    assert silence.liveness("fjord", LIMIT, START + LIMIT - 0.1) is UNSURE
    assert silence.liveness("fjord", LIMIT, START + LIMIT) is SILENT
    assert silence.is_steady("fjord", 15.0, START + STATIC_SECONDS - 0.1)
    assert not silence.is_steady("fjord", 15.0, START + STATIC_SECONDS)


def test_stale_cluster_needs_two_heartbeats_to_recover() -> None:
    """A relay may have delivered an old heartbeat."""
    silence = Heartbeats(START, LIMIT)
    silence.note({"fjord": START})
    silence.note({"fjord": START + 100})
    assert silence.liveness("fjord", LIMIT, START + 101) is UNSURE
    silence.note({"fjord": START + 102})
    assert silence.liveness("fjord", LIMIT, START + 102) is HEARD


def test_removed_cluster_loses_its_heartbeat_history() -> None:
    silence = Heartbeats(START, LIMIT, ["fjord"])
    silence.note({})
    assert silence.clusters() == []
    assert silence.liveness("fjord", LIMIT, START + 100) is HEARD
    assert silence.is_steady("fjord", 15.0, START + 100)


@given(
    steps=st.lists(st.tuples(st.floats(0.1, 700), st.booleans()), max_size=30),
    limit=st.sampled_from([60.0, 600.0]),
    stored=st.booleans(),
)
def test_cluster_is_stale_after_the_timeout_and_recovers_after_two_heartbeats(
    steps: list[tuple[float, bool]], limit: float, *, stored: bool
) -> None:
    silence = Heartbeats(START, LIMIT, ["fjord"] if stored else [])
    now, heard_at, signs = START, None if stored else START, 0 if stored else 2
    silence.note({"fjord": heard_at})
    for seconds, heard in steps:
        now += seconds
        quiet = now - (START if heard_at is None else heard_at)
        assert (silence.liveness("fjord", limit, now) is SILENT) is (quiet >= limit)
        if heard:
            signs = 1 if heard_at is not None and quiet >= LIMIT else signs + 1
            heard_at = now
            silence.note({"fjord": heard_at})
            assert silence.liveness("fjord", limit, now) is (HEARD if signs > 1 else UNSURE)


@given(st.lists(st.floats(0.1, 100), max_size=30))
def test_cluster_counts_as_stable_only_after_a_period_without_going_stale(
    gaps: list[float],
) -> None:
    silence, now, since = Heartbeats(START, LIMIT), START, 0.0
    silence.note({"fjord": now})
    for gap in gaps:
        assert silence.is_steady("fjord", 15.0, now + gap) is (gap < LIMIT and now - since >= 15.0)
        now += gap
        since = now if gap >= LIMIT else since
        silence.note({"fjord": now})
        assert silence.is_steady("fjord", 15.0, now) is (now - since >= 15.0)
