"""``python3 idle_clients.py HOST`` holds silent connections until standard input ends.

Each client sends one request at the start and one at the end, with the output of ``clients.py``.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Mapping

import grpc
import psycopg
import redis

HOST = sys.argv[1]
TIMEOUT = 5
FAILURES = grpc.RpcError, psycopg.OperationalError, redis.RedisError


def grpc_channel() -> Callable[[], str]:
    call = grpc.insecure_channel(f"{HOST}:8082").unary_unary("/Stock/Unary")
    return lambda: call(b"", timeout=TIMEOUT).decode()


def postgres_transaction() -> Callable[[], str]:
    """Identify the connection by a transaction that stays open."""
    target = f"postgresql://postgres@{HOST}/postgres"
    connection = psycopg.connect(target, tcp_user_timeout=1000 * TIMEOUT)
    query = "SELECT current_setting('cluster_name') || ' ' || pg_current_xact_id()"
    return lambda: connection.execute(query).fetchone()[0]


def redis_connection() -> Callable[[], str]:
    client = redis.Redis(HOST.strip("[]"), socket_timeout=TIMEOUT, decode_responses=True)
    return lambda: f"{client.get('cluster')} {client.client_id()}"


def ask(clients: Mapping[str, Callable[[], str]]) -> None:
    for name, request in clients.items():
        try:
            result = request()
        except FAILURES:
            result = "- closed"
        os.write(sys.stdout.fileno(), f"{time.monotonic():.3f} {name} {result}\n".encode())


def main() -> None:
    clients = {
        "grpc": grpc_channel(),
        "postgres": postgres_transaction(),
        "redis": redis_connection(),
    }
    ask(clients)
    sys.stdin.read()
    ask(clients)


if __name__ == "__main__":
    main()
