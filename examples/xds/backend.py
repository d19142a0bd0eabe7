#!/usr/bin/env python3
"""Answers every gRPC and HTTP request with a name. Usage: backend.py NAME ADDRESS."""

import sys

import grpc
from aiohttp import web


async def serve(name: str, address: str) -> web.Application:
    """Start the gRPC server and return the HTTP application."""

    async def over_grpc(*_: object) -> bytes:
        return name.encode()

    async def over_http(_: web.Request) -> web.Response:
        return web.Response(text=name)

    methods = {"Where": grpc.unary_unary_rpc_method_handler(over_grpc)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("shop.Cart", methods)])
    server.add_insecure_port(f"[{address}]:50051" if ":" in address else f"{address}:50051")
    await server.start()
    app = web.Application()
    app.router.add_get("/", over_http)
    app.on_cleanup.append(lambda _: server.stop(None))
    return app


if __name__ == "__main__":
    web.run_app(serve(*sys.argv[1:]), host=sys.argv[2], port=8080, print=None)
