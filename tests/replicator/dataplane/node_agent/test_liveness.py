"""The steps of a liveness test. tests/e2e/test_node_agent_liveness.py runs them on a kernel."""

import pytest

from replicator.dataplane.node_agent import liveness
from replicator.dataplane.node_agent.flows import Flow
from replicator.dataplane.node_agent.liveness import Liveness, LivenessTest
from replicator.dataplane.node_agent.packets import (
    ACK,
    RST,
    SEQUENCES,
    SYN,
    Segment,
    decode,
    encode,
)

ANSWERS, SILENT, UNKNOWN = Liveness
FRONTEND, BACKEND, RECEIVED = ("10.96.0.5", 80), ("10.2.0.1", 8080), SEQUENCES - 1


def run(count, reply=None, *, prompted=True, sendable=True, resets=False):
    """Test connections whose servers give this reply. Return the test and its packets."""
    clients = [("10.1.0.9", port) for port in range(count)]
    flows = [Flow("TCP", one, FRONTEND, BACKEND, one, established=True) for one in clients]
    test, sent, now = LivenessTest(flows, 3), [], 0.0

    def send(segment):
        sent.append(decode(encode(segment)))
        if segment.flags & SYN and resets:
            test.observe(Segment(segment.receiver, FRONTEND, RST, 0))
        if segment.flags & SYN and prompted:
            test.observe(Segment(segment.receiver, FRONTEND, ACK, 0, RECEIVED, 500))
        elif reply:
            test.observe(Segment(BACKEND, segment.sender, *reply))
        return sendable

    while not test.done:
        now += 0 if test.advance(now, send) else 0.01
    return test, sent


@pytest.mark.parametrize(
    ("reply", "result"),
    [
        ((ACK, RECEIVED), ANSWERS),
        ((ACK, 5), ANSWERS),
        ((ACK, RECEIVED - 1), SILENT),
        ((ACK | RST, RECEIVED), SILENT),
        (None, SILENT),
    ],
    ids=["current", "wrapped around", "repeated", "reset", "none"],
)
def test_only_a_reply_at_or_after_the_clients_acknowledgement_is_an_answer(reply, result):
    assert set(run(2, reply)[0].results().values()) == {result}


@pytest.mark.parametrize(("reply", "tested"), [((ACK, RECEIVED), 4), (None, 300)])
def test_connections_beyond_the_sample_are_tested_only_if_it_is_silent(reply, tested):
    assert len({one.receiver for one in run(300, reply)[1] if one.flags & SYN}) == tested


@pytest.mark.parametrize("fault", ["prompted", "sendable"])
def test_a_connection_without_sent_keepalives_is_unknown(fault):
    assert set(run(2, **{fault: False})[0].results().values()) == {UNKNOWN}


@pytest.mark.parametrize(("prompted", "result"), [(False, SILENT), (True, ANSWERS)])
def test_a_reset_from_the_client_ends_a_connection_unless_it_also_sends(prompted, result):
    test, _ = run(2, (ACK, RECEIVED), prompted=prompted, resets=True)
    assert set(test.results().values()) == {result}


def test_connections_beyond_the_limit_and_those_of_an_abandoned_test_are_unknown(monkeypatch):
    monkeypatch.setattr(liveness, "_MAX_CONNECTIONS", 1)
    test, _ = run(2)
    assert list(test.results().values()) == [SILENT, UNKNOWN]
    test.abandon()
    assert list(test.results().values()) == [UNKNOWN, UNKNOWN]


@pytest.mark.parametrize(("address", "protocol_at"), [("10.0.0.1", 9), ("fd00::1", 6)])
def test_only_a_packet_with_a_tcp_header_is_decoded(address, protocol_at):
    segment = Segment((address, 1), (address, 2), ACK, 3, 4, 5)
    packet = encode(segment)
    assert decode(packet) == segment
    assert not any(decode(packet[:length]) for length in range(len(packet) - 4))
    assert decode(packet[:protocol_at] + b"\x2c" + packet[protocol_at + 1 :]) is None
