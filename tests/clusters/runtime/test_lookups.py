"""Lookups of one name are shared, and those of the API server outlast silent name servers."""

import asyncio
import socket

import pytest

from clusters.runtime.lookups import FallbackResolver, Resolver, listening_addresses, lookup_seconds
from clusters.runtime.threads import use_daemon_threads
from replicator.gossip.transport.overload.connection_limiter import listen
from testbed.waiting import eventually
from tests.support.hangs import Gate, SystemResolver


@pytest.fixture
def system(monkeypatch):
    return SystemResolver(monkeypatch)


async def resolved(resolver, host, port=443):
    return [(result["host"], result["port"]) for result in await resolver.resolve(host, port)]


async def test_a_name_has_one_lookup_however_many_callers_give_up(system):
    system.answers["west.test"] = "127.0.0.2"
    with Gate() as system.gates["west.test"]:
        for port in range(50):
            caller = asyncio.create_task(Resolver().resolve("west.test", port))
            await system.gates["west.test"].reached()
            await asyncio.sleep(0)
            caller.cancel()
        last = asyncio.create_task(resolved(Resolver(), "west.test", 7443))
        await asyncio.sleep(0)
    assert await last == [("127.0.0.2", 7443)]
    assert system.gates["west.test"].calls == 1


async def test_hanging_names_delay_no_other_name(system):
    use_daemon_threads()
    system.answers = {f"{number}.test": "127.0.0.2" for number in range(41)}
    with Gate() as gate:
        system.gates = {f"{number}.test": gate for number in range(40)}
        hanging = asyncio.gather(*(Resolver().resolve(name) for name in system.gates))
        await gate.reached(40)
        assert await resolved(Resolver(), "40.test") == [("127.0.0.2", 443)]
    await hanging


async def test_the_last_addresses_outlast_silent_name_servers_until_an_answer_comes(system):
    system.answers["api.test"] = "127.0.0.2"
    await FallbackResolver().resolve("api.test")
    system.answers["api.test"] = socket.EAI_AGAIN
    assert await resolved(FallbackResolver(), "api.test") == [("127.0.0.2", 443)]
    await eventually(lambda: not lookup_seconds("api.test"))
    system.answers["api.test"] = "127.0.0.3"
    with Gate() as system.gates["api.test"]:
        assert await resolved(FallbackResolver(), "api.test") == [("127.0.0.2", 443)]
    await eventually(lambda: not lookup_seconds("api.test"))
    with Gate() as system.gates["api.test"]:
        assert await resolved(FallbackResolver(), "api.test") == [("127.0.0.3", 443)]


@pytest.mark.parametrize("error", [socket.EAI_AGAIN, socket.EAI_NONAME, socket.EAI_FAIL])
async def test_the_last_addresses_outlast_any_failure_but_a_peer_is_not_dialed_there(system, error):
    system.answers["api.test"] = "127.0.0.2"
    await Resolver().resolve("api.test")
    system.answers["api.test"] = error
    with pytest.raises(socket.gaierror):
        await Resolver().resolve("api.test")
    assert await resolved(FallbackResolver(), "api.test") == [("127.0.0.2", 443)]


async def test_a_name_that_never_had_an_address_fails_without_waiting_again(system):
    system.answers["api.test"] = socket.EAI_NONAME
    with pytest.raises(socket.gaierror):
        await FallbackResolver().resolve("api.test")
    with Gate() as system.gates["api.test"], pytest.raises(socket.gaierror, match="lookup failed"):
        await FallbackResolver().resolve("api.test")


@pytest.mark.parametrize("host", ["localhost", "loopback.test"])
async def test_a_listener_keeps_a_family_that_only_the_loopback_interface_has(
    system, monkeypatch, host
):
    look_up = socket.getaddrinfo

    def on_ipv6_host(host, port, family=0, type=0, proto=0, flags=0):  # noqa: A002 - as in the standard library
        if flags & socket.AI_ADDRCONFIG:
            raise socket.gaierror(socket.EAI_NONAME, "no IPv6 address")
        return look_up(host, port, family, type, proto, flags)

    system.answers[host] = "127.0.0.1"
    monkeypatch.setattr(socket, "getaddrinfo", on_ipv6_host)
    with await listen(host, 0) as listening:
        assert listening.getsockname()[0] == "127.0.0.1"
    with Gate() as system.gates[host], await listen(host, 0) as listening:
        assert listening.getsockname()[0] == "127.0.0.1"


@pytest.mark.linux("glibc's wildcard host")
async def test_a_listener_on_a_star_binds_all_interfaces():
    addresses = await listening_addresses("*", 7443)
    assert addresses[0][4] == ("0.0.0.0", 7443)
