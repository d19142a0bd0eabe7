"""The outbox, heartbeats and timeouts of one session."""

import pytest

from replicator.errors import ProtocolError
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import decode
from replicator.gossip.replication.session import (
    BEAT_BUSY_SECONDS,
    BEAT_IDLE_SECONDS,
    HELLO_SECONDS,
    SILENCE_SECONDS,
    Session,
)

HELLO = m.Hello(0, "set", "mesa", "m-1", "uid", "test", 1 << 20)
SECOND = 1_000_000_000


def session(*, greeted: bool = True) -> Session:
    """Return a session with mesa that opened at 100 s."""
    link = Session(1, "mesa", dialled=True, now=100.0)
    link.peer = HELLO if greeted else None
    return link


def test_outbox_returns_each_message_once_in_order() -> None:
    link = session()
    assert not link.has_outbox
    link.say(m.Stop("a"))
    link.say(m.Stop("b"))
    assert link.has_outbox
    assert [decode(frame) for frame in link.take_outbox()] == [
        m.Stop("a"),
        m.Stop("b"),
    ]
    assert link.take_outbox() == []


def test_session_with_a_full_outbox_drops_messages_and_becomes_overdue() -> None:
    # An exception would hit the caller instead: the replica's tick, or the session of another peer
    # whose change caused this message.
    link = session()
    for _ in range(10_000):
        link.say(m.Stop("a"))
    assert link.overdue(100.0) is None
    link.say(m.Stop("a"))
    assert link.overdue(100.0) == "does not read"
    assert len(link.take_outbox()) == 10_000


def test_session_without_a_hello_times_out() -> None:
    link = session(greeted=False)
    assert link.overdue(100.0 + HELLO_SECONDS) is None
    assert link.overdue(100.1 + HELLO_SECONDS) == "no hello"


def test_silent_session_times_out() -> None:
    link = session()
    link.heard_at = 107.0
    assert link.overdue(107.0 + SILENCE_SECONDS) is None
    assert link.overdue(107.1 + SILENCE_SECONDS) == "silent"


def test_closing_with_a_reject_discards_queued_messages() -> None:
    link = session()
    link.say(m.Stop("a"))
    link.close(m.Reject("code", "why"))
    assert link.closing
    assert link.peer is None
    assert [decode(frame) for frame in link.take_outbox()] == [m.Reject("code", "why")]


def test_closing_without_a_reject_keeps_queued_messages() -> None:
    link = session()
    link.say(m.Stop("a"))
    link.close()
    assert [decode(frame) for frame in link.take_outbox()] == [m.Stop("a")]


def test_session_keeps_only_requested_certificate_records_up_to_a_size_limit() -> None:
    link = session()
    link.keep_record(m.Record("a", b"k", (b"leaf",)))
    assert link.records == {}
    large = (b"x" * (1 << 20),) * 8
    for name in ("a", "b"):
        link.wanting.add(name)
        link.keep_record(m.Record(name, b"k", large))
    link.enquiries.add("c")
    with pytest.raises(ProtocolError) as caught:
        link.keep_record(m.Record("c", b"k", (b"x",)))
    assert caught.value.code == "too_large"


def test_idle_session_sends_heartbeats_at_the_idle_interval() -> None:
    link = session()
    assert link.beat_due == 100.0
    assert link.beat(b"d", 100.0, 5) == m.Beat(5, 0, 0, b"d")
    assert link.beat_due == 100.0 + BEAT_IDLE_SECONDS


def test_heartbeat_follows_a_commit_within_a_second() -> None:
    link = session()
    link.beat(b"d", 100.0, 5)
    link.committed(100.5)
    link.committed(100.6)
    assert link.beat_due == 100.5 + BEAT_BUSY_SECONDS
    link.beat(b"d", 101.5, 5)
    assert link.beat_due == 101.5 + BEAT_IDLE_SECONDS
    link.committed(103.2)
    assert link.beat_due == 101.5 + BEAT_IDLE_SECONDS


def test_busy_session_sends_a_heartbeat_every_second() -> None:
    link = session()
    now, beats = 100.0, []
    while now < 110.0:
        now += 0.01
        link.committed(now)
        if now >= link.beat_due:
            beats.append(now)
            link.beat(b"d", now, 5)
    assert 9 <= len(beats) <= 11


def test_heartbeat_exchange_measures_rtt_and_clock_offset() -> None:
    link = session()
    assert (link.rtt_ns, link.offset_ns) == (0, 0)
    there = 7 * SECOND
    # The peer's beat of 1 s arrives at 1.02 s, ours of 2 s at 2.03 s, and its beat of 3 s replies.
    link.heard_beat(m.Beat(1 * SECOND + there, 0, 0, b"a"), 101.02, 1_020_000_000)
    assert (link.rtt_ns, link.peer_digest, link.beat_heard_at) == (0, b"a", 101.02)
    ours = link.beat(b"d", 102.0, 2 * SECOND)
    assert ours == m.Beat(2 * SECOND, 1 * SECOND + there, 1_020_000_000, b"d")
    theirs = m.Beat(3 * SECOND + there, 2 * SECOND, 2_030_000_000 + there, b"b")
    link.heard_beat(theirs, 103.02, 3_020_000_000)
    assert link.rtt_ns == 50_000_000
    assert link.offset_ns == there + 5_000_000
    assert link.peer_digest == b"b"


@pytest.mark.covers("EC45")
@pytest.mark.parametrize("step_seconds", [3 * 3600, -27 * 3600])
def test_wall_clock_step_does_not_affect_session_timers(step_seconds: int) -> None:
    link = session()
    wall = 1_764_655_200 * SECOND
    link.beat(b"d", 100.0, wall)
    link.heard_beat(m.Beat(wall, 0, 0, b"a"), 100.0, wall)
    wall += step_seconds * SECOND
    link.heard_at = 102.0
    link.committed(102.0)
    assert link.beat_due == 102.0
    link.beat(b"d", 102.0, wall)
    assert link.beat_due == 102.0 + BEAT_IDLE_SECONDS
    assert link.overdue(104.0) is None
