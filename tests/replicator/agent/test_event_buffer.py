"""A reader that resumes from an event ID gets every later event, or an error."""

import asyncio
from typing import Any

import pytest

from replicator.agent.event_buffer import EventBuffer
from replicator.errors import LaggedError


def even_numbers(limit: int = 100) -> EventBuffer[int]:
    """Return a buffer that filters out odd numbers."""
    return EventBuffer("7", lambda one: {"is": one} if one % 2 == 0 else None, limit=limit)


def events_after(buffer: EventBuffer[Any], place: str) -> list[Any]:
    return [change["is"] for _, change in buffer.after(place) if change is not None]


def test_a_reader_gets_the_events_after_its_event_id() -> None:
    buffer = even_numbers()
    buffer.publish([2], 1)
    place = buffer.place
    buffer.publish([4, 5, 6], 3)
    assert events_after(buffer, place) == [4, 6]
    assert events_after(buffer, "7-0") == [2, 4, 6]
    assert events_after(buffer, buffer.place) == []


def test_the_event_id_advances_over_filtered_events() -> None:
    buffer = even_numbers()
    buffer.publish([1, 3], 2)
    assert buffer.after("7-0") == [("7-1", None), ("7-2", None)]


def test_a_large_backlog_is_read_in_batches() -> None:
    buffer = even_numbers(1000)
    buffer.publish(range(1000), 1000)
    place, seen = "7-0", 0
    while part := buffer.after(place):
        assert len(part) <= 256
        seen, place = seen + len(part), part[-1][0]
    assert seen == 1000


def test_a_reader_behind_the_buffer_limit_gets_a_lagged_error() -> None:
    buffer = even_numbers(3)
    buffer.publish([1, 2, 3], 3)
    assert events_after(buffer, "7-0") == [2]
    buffer.publish([9998, 9999, 10_000], 9997)
    assert events_after(buffer, "7-9997") == [9998, 10_000]
    with pytest.raises(LaggedError, match="3 changes behind"):
        buffer.after("7-9996")


@pytest.mark.parametrize(
    "place", ["", "7", "7-", "7-12", "7-01", "7-٣", "7--1", "8-1", "7-1 ", "7-" + "9" * 5000]
)
def test_an_unknown_event_id_is_rejected(place: str) -> None:
    buffer = even_numbers()
    buffer.publish(range(11), 11)
    with pytest.raises(LaggedError, match="unknown event ID"):
        buffer.after(place)


async def test_publishing_wakes_a_waiting_reader() -> None:
    buffer = even_numbers()
    waiting = asyncio.ensure_future(buffer.beyond(buffer.place))
    await asyncio.sleep(0)
    assert not waiting.done()
    buffer.publish([2], 1)
    await waiting
    await buffer.beyond("7-0")
