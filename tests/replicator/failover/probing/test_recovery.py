"""The phases of an outage and the length of its recovery delay, as tables of cases."""

import pytest

from replicator.failover.probing.recovery import Phase, Status

UP, DOWN, SET_ASIDE, RECOVERING = Phase
SECOND = 10**9


@pytest.mark.parametrize(
    ("before", "event", "after"),
    [
        (UP, Status.fail, DOWN),
        (DOWN, Status.set_aside, SET_ASIDE),
        (DOWN, Status.end_outage, UP),
        (SET_ASIDE, Status.end_outage, RECOVERING),
        (RECOVERING, Status.fail, SET_ASIDE),
        *((phase, Status.expire, UP) for phase in Phase),
    ],
)
def test_event_leads_to_its_phase(before, event, after):
    status = Status(before)
    event(status, SECOND)
    assert status.phase is after


@pytest.mark.parametrize(
    ("phase", "down", "avoided", "restored"),
    [
        (UP, False, False, UP),
        (SET_ASIDE, True, True, SET_ASIDE),
        (RECOVERING, False, True, SET_ASIDE),
    ],
)
def test_phase_determines_routing_and_the_next_leaders_phase(phase, down, avoided, restored):
    status = Status(phase)
    assert (status.down, status.avoided) == (down, avoided)
    assert Status.restored(status.verdict).phase is restored


@pytest.mark.parametrize(
    ("earlier_outages", "up_for", "down_for", "waiver", "delay"),
    [
        (0, 1000, 600, None, 10),
        (1, 299, 600, None, 20),
        (1, 300, 600, None, 10),
        (3, 60, 600, None, 80),
        (4, 60, 600, None, 160),
        (9, 60, 600, None, 160),
        (4, 60, 8, None, 24),
        (4, 60, 1, None, 10),
        (4, 60, 600, Status.reset_backoff, 10),
        (4, 60, 600, Status.waive_delay, 0),
        (0, 1000, 600, Status.waive_first_delay, 0),
        (1, 60, 600, Status.waive_first_delay, 20),
    ],
)
def test_traffic_returns_after_the_delay_that_the_history_gives(
    earlier_outages, up_for, down_for, waiver, delay
):
    status = Status(outages=earlier_outages)
    status.fail(up_for * SECOND)
    status.set_aside(up_for * SECOND)
    if waiver:
        waiver(status)
    status.end_outage((up_for + down_for) * SECOND)
    status.advance_recovery(delay - 0.01, 0)
    assert status.phase is RECOVERING
    status.advance_recovery(delay + 0.01, 0)
    assert status.phase is UP
