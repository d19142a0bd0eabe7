"""Pods of shop/cart whose answers a test controls, for the namespace of ``xds_testbed``."""

import asyncio
import subprocess
from collections import Counter

import grpc
import yaml
from aiohttp import web

from testbed.objects import service

from .xds_testbed import EXAMPLES

NETWORKS = {"east": "10.1.1", "west": "10.2.1"}


def addresses(cluster, count):
    return [f"{NETWORKS[cluster]}.{n + 1}" for n in range(count)]


class Pods:
    """Each pod answers HTTP and gRPC requests with the name of its cluster."""

    def __init__(self, env):
        self._env, self._servers = env, {}
        self.failing = set()
        """The addresses that answer every HTTP request with 503."""
        self.requests = Counter()
        """The HTTP requests that pods have received, by method and path."""
        self.held, self.release = 0, asyncio.Event()
        for network in NETWORKS.values():
            route = "ip", "route", "replace", "local", f"{network}.0/24", "dev", "lo"
            subprocess.run(route, check=True)
        env.push_async_callback(lambda: self.stop(*self._servers))

    def declare(self, **annotations):
        """Give east the global Service, which has only IPv4."""
        cart = service("cart", **annotations)
        ports = [{"name": "http", "port": 8080}, {"name": "grpc", "port": 50051}]
        cart["spec"] |= {"ports": ports, "ipFamilies": ["IPv4"], "selector": {"app": "cart"}}
        cart["metadata"]["namespace"] = "shop"
        self._write("east", "service", {"apiVersion": "v1", "kind": "Service", **cart})

    def publish(self, cluster, listed, family="IPv4"):
        """Replace a cluster's ready endpoints of one family."""
        manifest = yaml.safe_load((EXAMPLES / f"cart-{cluster}.yaml").read_text())
        name = f"cart-{cluster}" + ("-ipv6" if family == "IPv6" else "")
        manifest["metadata"]["name"] = name
        manifest["addressType"] = family
        manifest["endpoints"] = [
            {"addresses": [one], "conditions": {"ready": True}} for one in listed
        ]
        self._write(cluster, name, manifest)

    def _write(self, cluster, name, manifest):
        draft = self._env.directory / "draft"
        draft.write_text(yaml.safe_dump(manifest))
        draft.rename(self._env.directory / cluster / "source" / f"{name}.yaml")

    async def run(self, **counts):
        """Start and publish this many pods in each cluster."""
        for cluster, count in counts.items():
            for address in addresses(cluster, count):
                await self.start(cluster, address)
            self.publish(cluster, addresses(cluster, count))

    async def start(self, cluster, address):
        server = grpc.aio.server(handlers=[self._grpc_methods(cluster.encode())])
        server.add_insecure_port(f"{address}:50051")
        await server.start()

        async def answer(request):
            return await self._answer(request, cluster, address)

        runner = web.ServerRunner(web.Server(answer), shutdown_timeout=1)
        await runner.setup()
        await web.TCPSite(runner, address, 8080, backlog=2048).start()
        self._servers[address] = server, runner

    async def stop(self, *stopped):
        for server, runner in map(self._servers.pop, stopped):
            await server.stop(1)
            await runner.cleanup()

    async def _hold(self):
        self.held += 1
        await self.release.wait()

    def _grpc_methods(self, name):
        async def where(*_):
            return name

        async def hold(*_):
            yield name
            await self._hold()
            yield name

        methods = {
            "Where": grpc.unary_unary_rpc_method_handler(where),
            "Hold": grpc.unary_stream_rpc_method_handler(hold),
        }
        return grpc.method_handlers_generic_handler("shop.Cart", methods)

    async def _answer(self, request, cluster, address):
        self.requests[request.method, request.path] += 1
        if address in self.failing:
            return web.Response(status=503)
        if request.path.startswith("/status/"):
            return web.Response(status=int(request.path.removeprefix("/status/")))
        if request.path == "/slow":
            await asyncio.sleep(1.5)
        if request.path != "/hold":
            return web.Response(text=cluster, headers={"Pod": address})
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(cluster.encode())
        await self._hold()
        await response.write(cluster.encode())
        return response
