"""Under load, handshakes from unknown addresses are limited and known peers still connect."""

import pytest

from replicator.errors import TransportError
from replicator.gossip.transport.base import NORMAL
from replicator.gossip.transport.overload import handshake_limiter as shedding
from replicator.gossip.transport.overload.handshake_limiter import HandshakeBudget
from replicator.gossip.transport.overload.load import FULL_QUEUES, Load
from tests.support.transports import TlsTransport, echo, url_of


def allowed(budget, address, cpu=1.0, now=0):
    return sum(budget.take(address, cpu, now) for _ in range(100))


def test_handshakes_are_limited_per_address_and_second_only_under_cpu_load():
    budget = HandshakeBudget()
    assert allowed(budget, "a", cpu=0.79) == 100
    assert [allowed(budget, "a"), allowed(budget, "a"), allowed(budget, "b")] == [4, 0, 4]
    assert allowed(budget, "a", now=1) == 4


@pytest.mark.parametrize(("cpu", "waiting", "handshakes"), [(0.9, 0, 4), (0.5, FULL_QUEUES, 100)])
def test_high_cpu_use_limits_handshakes_and_a_full_queue_does_not(cpu, waiting, handshakes):
    load = Load()
    for second in range(60):
        load.note(second, cpu * second, waiting)
    assert allowed(HandshakeBudget(), "a", load.cpu) == handshakes


def test_an_authenticated_peer_can_handshake_after_other_addresses_exhaust_the_limit():
    budget = HandshakeBudget()
    budget.authenticated("mesa", "peer")
    assert sum(allowed(budget, str(n)) for n in range(50)) == shedding.PER_SECOND
    assert allowed(budget, "peer") == 100


def test_a_cluster_with_many_addresses_evicts_only_its_own_oldest_limit_exemptions():
    budget = HandshakeBudget()
    budget.authenticated("mesa", "peer")
    for n in range(20):
        budget.authenticated("fjord", "steady")
        budget.authenticated("fjord", str(n))
    assert [allowed(budget, one) for one in ("peer", "steady", "0")] == [100, 100, 4]


async def test_an_overloaded_listener_drops_unknown_addresses_before_tls_but_accepts_known_ones(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(shedding, "PER_SECOND", 0)
    transport = TlsTransport(tmp_path)
    listener, dialer = transport.listener("mesa"), transport.dialer("fjord")
    await listener.start(echo)
    try:
        transport.load.cpu = 1.0
        with pytest.raises(TransportError):
            await dialer.dial(url_of(listener), "mesa", 10)
        for cpu in (0.0, 1.0):
            transport.load.cpu = cpu
            link = await dialer.dial(url_of(listener), "mesa", 10)
            await link.close(NORMAL, "")
        assert (transport.load.connections_shed, listener.handshake_errors) == (1, 0)
    finally:
        await listener.stop(1)
