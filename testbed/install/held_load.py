"""Like ``load.py``, but asks each address on one TCP connection, which it never opens again."""

import asyncio
import socket
import sys
import time
from functools import cache

from .load import FAILED, generate


@cache
def _connection_to(address: str) -> tuple[socket.socket, asyncio.Lock]:
    connection = socket.create_connection((address, 80))
    connection.recv(64)  # The reply to the connection itself.
    connection.settimeout(0)
    return connection, asyncio.Lock()


async def request(target: str, _source_port: int) -> str:
    """Send one byte, and return its line with the reply."""
    name, address = target.split("=")
    loop, began = asyncio.get_running_loop(), time.monotonic()
    connection, turn = _connection_to(address)
    try:
        async with turn:
            await loop.sock_sendall(connection, b"?")
            reply = await loop.sock_recv(connection, 64)
    except OSError:
        reply = b""
    return f"{began:.4f} {name} {reply.decode() or FAILED}\n"


if __name__ == "__main__":
    asyncio.run(generate(request, *sys.argv[1:]))
