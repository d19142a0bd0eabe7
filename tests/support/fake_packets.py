"""Paths for MTU tests, without sockets. ``tests/e2e/test_mtu.py`` has the same cases for real."""

import asyncio
import random

from replicator.dataplane.mtu.echo import Method, Negotiated, Reply


class FakePackets:
    """Paths with an MTU of 1,500 bytes, which drop packets above their entry in ``limits``."""

    def __init__(self) -> None:
        self.limits: dict[str, int] = {}
        self.replies: dict[Method, Reply] = {}
        """The fate of every packet of a method, whatever its size."""
        self.ping_limit = 65535
        self.discovers = False
        self.loss, self.rng = 0.0, random.Random(0)
        self.closed: set[str] = set()
        self.connected: list[str] = []
        self._discovered: dict[str, int] = {}

    async def negotiate(self, address, _port, _seconds):
        self.connected.append(address)
        return None if address in self.closed else Negotiated(1500, 0.04)

    def known_mtu(self, address):
        return self._discovered.get(address, 1500)

    async def send(self, method, address, size, seconds):
        limit = self.limits.get(address, 1500)
        if self.discovers and size > limit:
            self._discovered[address] = limit
            return Reply.TOO_BIG
        filtered = method is Method.PING and size > self.ping_limit
        if size > limit or filtered or self.rng.random() < self.loss:
            await asyncio.sleep(seconds)
            return Reply.LOST
        return self.replies.get(method, Reply.ANSWERED)


class RateLimitedPackets(FakePackets):
    """A pod that gets no pings. Like Linux, it saves up six ICMP errors at one a second."""

    def __init__(self) -> None:
        super().__init__()
        self.ping_limit, self.empty_at = -1, float("-inf")

    def use_up(self, *, after=0.0):
        """Let another test take all replies until ``after`` seconds from now."""
        self.empty_at = asyncio.get_running_loop().time() + after

    async def send(self, method, address, size, seconds):
        reply, now = (
            await super().send(method, address, size, seconds),
            asyncio.get_running_loop().time(),
        )
        if reply is not Reply.ANSWERED:
            return reply
        if now - self.empty_at < 1:
            await asyncio.sleep(seconds)
            return Reply.LOST
        self.empty_at = max(self.empty_at, now - 6) + 1
        return reply
