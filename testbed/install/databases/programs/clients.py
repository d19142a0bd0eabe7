"""``python3 clients.py KIND TARGET...`` makes requests until its standard input closes.

Each request prints a line when it ends: the monotonic time, and the reply or ``-``.
"""

from __future__ import annotations

import asyncio
import os
import socket
import sys
import threading
import time
import uuid
from collections.abc import Awaitable, Callable
from functools import partial

import grpc
import nats
import psycopg2
import pymongo
import redis

Request = Callable[[], Awaitable[str]]
PAUSE, TIMEOUT = 0.2, 2
FAILURES = (
    OSError,
    TimeoutError,
    nats.errors.Error,
    grpc.RpcError,
    psycopg2.Error,
    pymongo.errors.PyMongoError,
    redis.RedisError,
)
KEEPALIVE = {"grpc.keepalive_time_ms": 10_000, "grpc.keepalive_timeout_ms": 5_000}


async def repeat(request: Request, pause: float = PAUSE) -> None:
    while True:
        try:
            reply = await request()
        except FAILURES:
            reply = "-"
        sys.stdout.write(f"{time.monotonic():.3f} {reply}\n")
        sys.stdout.flush()
        await asyncio.sleep(pause)


async def resolve(*names: str) -> None:
    async def request() -> str:
        for name in names:
            socket.getaddrinfo(f"{name}.", None, socket.AF_INET)
        return "resolved"

    await repeat(request, PAUSE / 2)


async def write_to_etcd(*hosts: str) -> None:
    endpoints = ",".join(f"https://{host}:2379" for host in hosts)
    tls = "--cacert=/tls/ca.crt", "--cert=/tls/tls.crt", "--key=/tls/tls.key"
    timeouts = f"--dial-timeout={TIMEOUT}s", f"--command-timeout={TIMEOUT}s"

    async def request() -> str:
        command = "etcdctl", f"--endpoints={endpoints}", *tls, *timeouts, "put", "key", "value"
        quiet = asyncio.subprocess.DEVNULL
        etcdctl = await asyncio.create_subprocess_exec(*command, stdout=quiet, stderr=quiet)
        return "-" if await etcdctl.wait() else "written"

    await repeat(request, 2 * PAUSE)


async def write_to_nats(*hosts: str) -> None:
    """Publish to a stream with three replicas, which acknowledges once two have the message."""

    async def ignore(_: Exception) -> None:
        """Failures show in the requests."""

    connection = await nats.connect(
        [f"nats://{host}:4222" for host in hosts],
        error_cb=ignore,
        max_reconnect_attempts=-1,
        reconnect_time_wait=PAUSE,
        ping_interval=TIMEOUT,
    )
    streams, created = connection.jetstream(timeout=TIMEOUT), False

    async def request() -> str:
        nonlocal created
        if not created:
            await streams.add_stream(name="orders", subjects=["orders"], num_replicas=3)
            created = True
        await streams.publish("orders", b"order")
        return "written"

    await repeat(request)


async def write_to_postgres(host: str, password: str) -> None:
    """Keep one connection with the guide's settings, and reply with the server's address."""
    settings = "target_session_attrs=read-write connect_timeout=2 tcp_user_timeout=10000"
    connection = None

    async def request() -> str:
        nonlocal connection
        if connection is None or connection.closed:
            connection = psycopg2.connect(
                settings,
                host=host,
                user="postgres",
                password=password,
                keepalives_idle=5,
                keepalives_interval=2,
            )
            connection.autocommit = True
        with connection.cursor() as cursor:
            cursor.execute("CREATE TABLE IF NOT EXISTS orders (server inet)")
            cursor.execute("INSERT INTO orders VALUES (inet_server_addr()) RETURNING host(server)")
            return cursor.fetchone()[0]

    await repeat(request)


async def write_to_valkey(host: str, *, keeps_connection: bool) -> None:
    """Reply with the order that was added. The library keeps a connection that is read-only."""
    client = redis.Redis(host, socket_timeout=TIMEOUT, socket_connect_timeout=TIMEOUT)

    async def request() -> str:
        if not keeps_connection:
            client.connection_pool.disconnect()
        order = uuid.uuid4().hex
        client.sadd("orders", order)
        return order

    await repeat(request)


async def write_to_mongo(*hosts: str) -> None:
    """Write with the defaults, by which a majority acknowledges, and with a timeout."""
    client = pymongo.MongoClient(hosts, replicaSet="main", timeoutMS=5000 * TIMEOUT)

    async def request() -> str:
        client.shop.orders.insert_one({})
        return "written"

    await repeat(request)


def _channel(host: str, options: dict[str, int]) -> grpc.aio.Channel:
    own = {"grpc.lb_policy_name": "round_robin", "grpc.use_local_subchannel_pool": 1}
    return grpc.aio.insecure_channel(f"dns:///{host}:8082", list((own | options).items()))


async def _call(channel: grpc.aio.Channel) -> str:
    reply = await channel.unary_unary("/Stock/Unary")(b"", timeout=TIMEOUT / 2)
    return reply.decode().split()[0]


async def call_on_open_channel(options: dict[str, int], host: str) -> None:
    await repeat(partial(_call, _channel(host, options)))


async def call_on_new_channels(host: str) -> None:
    async def request() -> str:
        async with _channel(host, {}) as channel:
            return await _call(channel)

    await repeat(request)


KINDS = {
    "names": resolve,
    "etcd": write_to_etcd,
    "nats": write_to_nats,
    "postgres": write_to_postgres,
    "valkey": partial(write_to_valkey, keeps_connection=True),
    "valkey-new": partial(write_to_valkey, keeps_connection=False),
    "mongo": write_to_mongo,
    "grpc-keepalive": partial(call_on_open_channel, KEEPALIVE),
    "grpc-new": call_on_new_channels,
}


def exit_with_input() -> None:
    sys.stdin.read()
    os._exit(0)


if __name__ == "__main__":
    threading.Thread(target=exit_with_input, daemon=True).start()
    asyncio.run(KINDS[sys.argv[1]](*sys.argv[2:]))
