"""Variants of the lines that conntrack prints."""

import pytest

from replicator.dataplane.node_agent.flows import Flow, parse, zone

ORIGINAL = "src=10.1.0.9 dst=10.96.0.5 sport=40000 dport=80"
REPLY = "src=10.2.0.1 dst=10.0.0.1 sport=8080 dport=50000"
SOCKETS = ("10.1.0.9", 40000), ("10.96.0.5", 80), ("10.2.0.1", 8080), ("10.0.0.1", 50000)


@pytest.mark.parametrize("state", ["ESTABLISHED", "FIN_WAIT", "CLOSE_WAIT"])
def test_a_connection_that_can_still_carry_data_is_established(state):
    line = f"tcp      6 59 {state} {ORIGINAL} {REPLY} [ASSURED] mark=0 use=1"
    assert parse(line) == Flow("TCP", *SOCKETS, established=True)


@pytest.mark.parametrize("state", ["SYN_RECV", "SYN_SENT2", "LAST_ACK", "TIME_WAIT", "CLOSE"])
def test_a_connection_in_a_passing_state_is_left_out(state):
    assert parse(f"tcp      6 59 {state} {ORIGINAL} {REPLY} mark=0 use=1") is None


@pytest.mark.parametrize(("start", "protocol"), [("tcp      6", "TCP"), ("udp      17", "UDP")])
def test_an_offloaded_entry_without_timeout_and_state_is_open(start, protocol):
    line = f"{start} {ORIGINAL} {REPLY} [OFFLOAD] mark=0 use=2"
    assert parse(line) == Flow(protocol, *SOCKETS, established=protocol == "TCP")


@pytest.mark.parametrize(
    ("middle", "end", "number"),
    [
        ("packets=1 bytes=60", "packets=0 bytes=0 secctx=system_u:object_r:unlabeled_t:s0", 0),
        ("[UNREPLIED]", "mark=0 zone=7 delta-time=3", 7),
        ("zone-orig=7 [UNREPLIED]", "mark=0", 7),
        ("[UNREPLIED]", "zone-reply=7 mark=0", 0),
    ],
)
def test_zones_and_extra_fields_do_not_change_the_flow(middle, end, number):
    line = f"tcp      6 119 SYN_SENT {ORIGINAL} {middle} {REPLY} {end} use=1"
    assert (parse(line), zone(line)) == (Flow("TCP", *SOCKETS, established=False), number)


@pytest.mark.parametrize("start", ["udplite  136 29", "sctp     132 9 ESTABLISHED", ""])
def test_other_protocols_are_left_out(start):
    assert parse(f"{start} {ORIGINAL} {REPLY} mark=0 use=1") is None
