"""``python3 clients.py HOST default|tuned`` runs the Python clients until standard input ends.

Each client has one connection. It reconnects when its library reports that connection closed, and
not because a request timed out. It prints a line per reply, ``TIME CLIENT CLUSTER CONNECTION``, or
per failure, ``TIME CLIENT - timeout|closed``. The time is monotonic. An IPv6 host has brackets.
"""

from __future__ import annotations

import asyncio
import os
import socket
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import Any

import aiohttp
import grpc
import psycopg
import redis

INTERVAL = 0.2
TIMEOUT = 0.9
TIMED_OUT, CLOSED = "- timeout", "- closed"
TUNED: dict[str, dict[str, Any]] = {
    "grpc": {
        "grpc.keepalive_time_ms": 10_000,
        "grpc.keepalive_timeout_ms": 5_000,
        "grpc.keepalive_permit_without_calls": 1,
        "grpc.http2.max_pings_without_data": 0,
    },
    "http-stream": {"sock_read": 10},
    "websocket": {"heartbeat": 10},
    "libpq": {
        "keepalives_idle": 5,
        "keepalives_interval": 2,
        "keepalives_count": 3,
        "tcp_user_timeout": 10_000,
        "connect_timeout": 2,
    },
    "redis": {
        "socket_keepalive": True,
        "socket_keepalive_options": {
            socket.TCP_KEEPIDLE: 5,
            socket.TCP_KEEPINTVL: 2,
            socket.TCP_KEEPCNT: 3,
        },
    },
}
HOST = sys.argv[1]
SETTINGS = TUNED if sys.argv[2] == "tuned" else {library: {} for library in TUNED}


def report(client: str, result: str) -> None:
    os.write(sys.stdout.fileno(), f"{time.monotonic():.3f} {client} {result}\n".encode())


def channel(policy: str = "pick_first") -> grpc.Channel:
    # Two channels of one process would otherwise share their connection.
    options = SETTINGS["grpc"] | {
        "grpc.use_local_subchannel_pool": 1,
        "grpc.lb_policy_name": policy,
    }
    return grpc.insecure_channel(f"{HOST}:8082", list(options.items()))


def grpc_unary(name: str = "grpc", policy: str = "pick_first") -> None:
    call = channel(policy).unary_unary("/Stock/Unary")
    while True:
        try:
            report(name, call(b"", timeout=TIMEOUT).decode())
        except grpc.RpcError as error:
            late = error.code() == grpc.StatusCode.DEADLINE_EXCEEDED
            report(name, TIMED_OUT if late else CLOSED)
        time.sleep(INTERVAL)


def grpc_stream() -> None:
    call = channel().unary_stream("/Stock/Stream")
    while True:
        try:
            for reply in call(b""):
                report("grpc-stream", reply.decode())
        except grpc.RpcError:
            report("grpc-stream", CLOSED)
        time.sleep(INTERVAL)


async def http() -> None:
    """Send requests through aiohttp, which itself drops a connection after a timeout."""
    async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(TIMEOUT)) as session:
        while True:
            try:
                async with session.get(f"http://{HOST}:8080/", raise_for_status=True) as response:
                    report("http", await response.text())
            except TimeoutError:
                report("http", TIMED_OUT)
            except aiohttp.ClientError:
                report("http", CLOSED)
            await asyncio.sleep(INTERVAL)


async def http_stream(session: aiohttp.ClientSession) -> AsyncIterator[bytes]:
    async with session.get(f"http://{HOST}:8083/stream", raise_for_status=True) as response:
        async for line in response.content:
            yield line


async def websocket(session: aiohttp.ClientSession) -> AsyncIterator[bytes]:
    async with session.ws_connect(f"http://{HOST}:8083/websocket", **SETTINGS["websocket"]) as link:
        async for message in link:
            if message.type is aiohttp.WSMsgType.BINARY:
                yield message.data


async def follow(name: str, lines: Callable[[aiohttp.ClientSession], AsyncIterator[bytes]]) -> None:
    """Read a stream. aiohttp's default limit of five minutes would count as a closing."""
    timeout = aiohttp.ClientTimeout(**SETTINGS["http-stream"])
    async with aiohttp.ClientSession(timeout=timeout) as session:
        while True:
            with suppress(aiohttp.ClientError):
                async for line in lines(session):
                    report(name, line.decode().strip())
            report(name, CLOSED)
            await asyncio.sleep(INTERVAL)


async def aiohttp_clients() -> None:
    await asyncio.gather(http(), follow("http-stream", http_stream), follow("websocket", websocket))


def postgres() -> None:
    """Send queries. libpq has no timeout for them."""
    query = "SELECT current_setting('cluster_name') || ' ' || inet_client_port()"
    target = f"postgresql://postgres@{HOST}/postgres"
    while True:
        try:
            with psycopg.connect(target, autocommit=True, **SETTINGS["libpq"]) as connection:
                while True:
                    report("postgres", connection.execute(query).fetchone()[0])
                    time.sleep(INTERVAL)
        except psycopg.OperationalError:
            report("postgres", CLOSED)
        time.sleep(INTERVAL)


def subscriber() -> None:
    client = redis.Redis(HOST.strip("[]"), **SETTINGS["redis"])
    while True:
        try:
            with client.pubsub(ignore_subscribe_messages=True) as subscription:
                subscription.subscribe("cluster")
                for message in subscription.listen():
                    # redis-py reconnects silently, and a message does not name its recipient.
                    port = subscription.connection._sock.getsockname()[1]
                    report("redis", f"{message['data'].decode()} {port}")
        except (redis.ConnectionError, redis.TimeoutError):
            report("redis", CLOSED)
        time.sleep(INTERVAL)


def main() -> None:
    clients: list[Callable[[], None]] = [grpc_unary, grpc_stream, postgres, subscriber]
    clients += [
        lambda: grpc_unary("grpc-balanced", "round_robin"),
        lambda: asyncio.run(aiohttp_clients()),
    ]
    for client in clients:
        threading.Thread(target=client, daemon=True).start()
    sys.stdin.read()
    os._exit(0)  # the libraries' exit handlers would wait for blocked calls


if __name__ == "__main__":
    main()
