"""The conclusions of one test of a path."""

import pytest

from replicator.dataplane.mtu.echo import Method, Reply
from replicator.dataplane.mtu.path_test import Outcome, measure
from testbed.virtual.virtual_loop import in_virtual_time
from tests.support.fake_packets import FakePackets, RateLimitedPackets

POD = "10.2.0.1"
NO_SOCKET = {Method.PING: Reply.FORBIDDEN}


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ({}, (Outcome.OK, 1500, None)),
        ({"limits": {POD: 1399}}, (Outcome.BLACK_HOLE, 1500, 1380)),
        ({"limits": {POD: 1000}}, (Outcome.BLACK_HOLE, 1500, 1000)),
        ({"limits": {POD: 500}}, (Outcome.BLACK_HOLE, 1500, None)),
        ({"limits": {POD: 1399}, "discovers": True}, (Outcome.OK, 1399, None)),
        ({"limits": {POD: 1280}, "replies": NO_SOCKET}, (Outcome.BLACK_HOLE, 1500, 1280)),
        ({"replies": NO_SOCKET}, (Outcome.OUTBOUND_OK, 1500, None)),
        ({"replies": {Method.PING: Reply.FRAGMENTED}}, (Outcome.OUTBOUND_OK, 1500, None)),
        ({"ping_limit": 1052}, (Outcome.OUTBOUND_OK, 1500, None)),
        ({"ping_limit": 1052, "replies": {Method.UDP: Reply.LOST}}, (Outcome.UNKNOWN, 1500, None)),
        ({"loss": 1.0}, (Outcome.UNKNOWN, 1500, None)),
        ({"closed": {POD}}, (Outcome.NOT_CONNECTED, None, None)),
    ],
)
@in_virtual_time
async def test_each_kind_of_path_gets_its_outcome_and_sizes(path, expected):
    packets = FakePackets()
    vars(packets).update(path)
    found = await measure(packets, POD, 80)
    assert (found.outcome, found.size, found.passes) == expected
    assert bool(found.detail) == (found.outcome not in {Outcome.OK, Outcome.BLACK_HOLE})


@pytest.mark.parametrize("loss", [0.2, 0.5])
@in_virtual_time
async def test_random_loss_is_no_black_hole(loss):
    packets = FakePackets()
    packets.loss = loss
    outcomes = {(await measure(packets, POD, 80)).outcome for _ in range(200)}
    assert Outcome.OK in outcomes
    assert Outcome.BLACK_HOLE not in outcomes


@in_virtual_time
async def test_an_inconclusive_test_gives_the_reasons_of_both_methods():
    packets = RateLimitedPackets()
    packets.limits = {POD: 1400}
    packets.use_up()
    found = await measure(packets, POD, 80)
    assert found.detail == "pings get no answer; over UDP, too many small packets are lost"
