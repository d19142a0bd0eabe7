"""The node: its conntrack table, its nftables rules and its kube-proxy."""

from __future__ import annotations

import asyncio
import socket
from asyncio.subprocess import PIPE
from collections.abc import Callable, Sequence
from contextlib import suppress

import aiohttp

from replicator.errors import ReplicatorError
from replicator.node_agent.flows import REMOVE_RULES, RULE_SECONDS, Flow, parse, prompts, rules

_CURE = "run the chart's image as root with NET_ADMIN and NET_RAW on the host's network"
_OTHER_PROXIES = {
    "kube-ipvs0": "kube-proxy's IPVS mode",
    "cilium_host": "Cilium",
    "bpfin.cali": "Calico's eBPF mode",
    "antrea-gw0": "Antrea",
    "ovn-k8s-mp0": "OVN-Kubernetes",
    "kube-dummy-if": "kube-router",
}
"""By the network interface that reveals them."""


class HostError(ReplicatorError):
    """The node agent cannot close connections on this node."""

    code = "node_not_covered"


class Host:
    """Reads and changes the network namespace of this process."""

    def __init__(self, http: aiohttp.ClientSession, proxy_url: str) -> None:
        self._http, self._proxy_url = http, proxy_url
        self._rules_until = 0.0
        self._nft = asyncio.Lock()

    async def check(self) -> None:
        """Test the prerequisites, or raise :class:`HostError`."""
        for _, name in socket.if_nameindex():
            if name in _OTHER_PROXIES:
                message = f"{_OTHER_PROXIES[name]} implements Services on this node"
                raise HostError(message, cure="use client keepalives instead of node agents")
        if await self.proxy_sync() is None:
            message = f"kube-proxy is not healthy at {self._proxy_url}"
            raise HostError(message, cure="check kube-proxy and its healthzBindAddress")
        await _run("conntrack", "--count")
        await _run("nft", "--file=-", script=rules(()) + REMOVE_RULES)
        _raw_socket("127.0.0.1").close()

    async def proxy_sync(self) -> str | None:
        """Return a value that changes when kube-proxy writes its rules; None if it is unhealthy."""
        try:
            async with asyncio.timeout(1), self._http.get(self._proxy_url) as response:
                response.raise_for_status()
                return str((await response.json(content_type=None))["lastUpdated"])
        except (aiohttp.ClientError, OSError, ValueError, LookupError, TypeError):
            return None

    async def flows(self, wanted: Callable[[Flow], bool]) -> list[Flow]:
        """Return the wanted open connections, without holding the whole table in memory."""
        process = await _start("conntrack", "--dump", "--dst-nat")
        assert process.stdout is not None  # noqa: S101 - it is a pipe
        parsed = (parse(line.decode()) async for line in process.stdout)
        found = [flow async for flow in parsed if flow is not None and wanted(flow)]
        await _finish(process, "conntrack")
        return found

    def is_local(self, address: str) -> bool:
        """Whether the node has this address, so that it serves node ports there."""
        with suppress(OSError), socket.socket(_family(address), socket.SOCK_DGRAM) as probe:
            probe.connect((address, 1))  # This chooses a source address and sends nothing.
            return bool(probe.getsockname()[0] == address)
        return False

    async def reset(self, flows: Sequence[Flow]) -> None:
        """Reset established connections at both ends."""
        async with self._nft:
            self._rules_until = asyncio.get_running_loop().time() + RULE_SECONDS
            await _run("nft", "--file=-", script=rules(flows))
        for flow in flows:
            for address, packet in prompts(flow):
                # A backend without a route cannot be prompted, but its client still is.
                with _raw_socket(address) as raw, suppress(OSError):
                    raw.sendto(packet, socket.MSG_DONTWAIT, (address, 0))

    async def forget(self, flows: Sequence[Flow]) -> None:
        """Delete conntrack entries, so that kube-proxy's rules choose a backend again."""
        for flow in flows:
            options = {
                "proto": flow.protocol.lower(),
                "orig-src": flow.client[0],
                "orig-port-src": flow.client[1],
                "orig-dst": flow.frontend[0],
                "orig-port-dst": flow.frontend[1],
                "reply-src": flow.backend[0],
            }
            words = (f"--{name}={value}" for name, value in options.items())
            process = await _start("conntrack", "--delete", *words)
            await process.communicate()  # It fails if the entry has ended meanwhile.

    async def tidy(self, *, now: bool = False) -> None:
        """Remove the table once its entries have expired, so that an idle node has no rules."""
        async with self._nft:
            expired = now or asyncio.get_running_loop().time() > self._rules_until
            if self._rules_until and expired:
                await _run("nft", "--file=-", script=REMOVE_RULES)
                self._rules_until = 0.0


def _family(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def _raw_socket(address: str) -> socket.socket:
    try:
        return socket.socket(_family(address), socket.SOCK_RAW, socket.IPPROTO_RAW)
    except OSError as error:
        raise HostError(f"cannot open a raw socket: {error.strerror}", cure=_CURE) from error


async def _start(*command: str) -> asyncio.subprocess.Process:
    try:
        return await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE, stderr=PIPE)
    except OSError as error:
        raise HostError(f"cannot run {command[0]}: {error.strerror}", cure=_CURE) from error


async def _finish(process: asyncio.subprocess.Process, name: str, script: str = "") -> None:
    _, errors = await process.communicate(script.encode())
    if process.returncode:
        raise HostError(f"{name} failed: {errors.decode(errors='replace')[:300]}", cure=_CURE)


async def _run(*command: str, script: str = "") -> None:
    await _finish(await _start(*command), command[0], script)
