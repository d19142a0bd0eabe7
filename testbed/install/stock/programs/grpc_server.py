"""``python3 grpc_server.py CLUSTER`` replies with that name and the client's port."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator

import grpc

INTERVAL = 0.2
TUNED = {
    "grpc.keepalive_permit_without_calls": 1,
    "grpc.http2.min_ping_interval_without_data_ms": 5_000,
    "grpc.max_connection_age_ms": 20_000,
    "grpc.max_connection_age_grace_ms": 5_000,
}
OPTIONS_BY_PORT = {8082: {}, 9082: TUNED}


async def unary(_: bytes, context: grpc.aio.ServicerContext) -> bytes:
    return f"{sys.argv[1]} {context.peer().rpartition(':')[2]}".encode()


async def stream(request: bytes, context: grpc.aio.ServicerContext) -> AsyncIterator[bytes]:
    while True:
        yield await unary(request, context)
        await asyncio.sleep(INTERVAL)


async def serve(port: int) -> None:
    methods = {
        "Unary": grpc.unary_unary_rpc_method_handler(unary),
        "Stream": grpc.unary_stream_rpc_method_handler(stream),
    }
    server = grpc.aio.server(
        handlers=[grpc.method_handlers_generic_handler("Stock", methods)],
        options=list(OPTIONS_BY_PORT[port].items()),
    )
    server.add_insecure_port(f"[::]:{port}")
    await server.start()
    await server.wait_for_termination()


async def main() -> None:
    await asyncio.gather(*map(serve, OPTIONS_BY_PORT))


if __name__ == "__main__":
    asyncio.run(main())
