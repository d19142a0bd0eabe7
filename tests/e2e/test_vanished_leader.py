"""A real gRPC client waits out its fixed keepalive, so this test idles for over five minutes."""

import asyncio
import sys
import time

import grpc
import pytest

from testbed.waiting import eventually

from .xds_testbed import EAST, SUCCESSOR, WEST, XdsTestbed, get, isolated, output, xds_connections

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(600)]
PROMISED_SECONDS = 6 * 60


async def drop_packets_of(client):
    port = client.rpartition(":")[2]
    rules = f"tcp sport {port} drop; tcp dport {port} drop;"
    chain = f"chain in {{ type filter hook input priority 0; {rules} }}"
    await output("nft", f"table inet lost {{ {chain}; }}")


@pytest.mark.covers("PM41")
@isolated
async def test_a_grpc_client_follows_the_successor_of_a_leader_that_vanishes_silently(tmp_path):
    async with XdsTestbed(tmp_path) as env:
        leader, *_ = await asyncio.gather(
            env.agent("east", EAST), env.agent("west", WEST), env.backends()
        )
        channel = await env.enter_async_context(grpc.aio.insecure_channel("xds:///cart.shop:grpc"))
        where = channel.unary_unary("/shop.Cart/Where")

        async def uses(*clusters):
            answers = {await where(b"", timeout=30, wait_for_ready=True) for _ in range(40)}
            return answers == set(map(str.encode, clusters))

        async def successor_has_routes():
            return (await get(SUCCESSOR, "/v1/routed"))[0] == 200

        await eventually(lambda: uses("east", "west"))
        [connection] = await xds_connections()
        await drop_packets_of(connection)
        vanished_at = time.monotonic()
        await leader.kill()
        await env.agent("east", SUCCESSOR)
        await eventually(successor_has_routes)
        await env.decide(SUCCESSOR, "drain", "west")
        assert await uses("east", "west")

        while not await uses("east"):
            assert time.monotonic() - vanished_at < PROMISED_SECONDS
            await asyncio.sleep(3)
        sys.stdout.write(f"the client moved after {time.monotonic() - vanished_at:.0f} s\n")
