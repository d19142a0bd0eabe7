"""The state of one resource type on one ADS stream.

At most one response is unacknowledged. Changes in the meantime only mark names as outdated, so a
slow client costs no queue and skips to the latest state.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from math import inf

from replicator.dataplane.eds import EDS
from replicator.dataplane.xds.cache import WILDCARD, ResourceCache
from replicator.dataplane.xds.resources import CDS, changes_only_fallback, with_departures

_BATCH_BYTES = 1 << 20
"""An EDS response ends after this size. gRPC clients accept 4 MiB by default."""
_STEP_SECONDS = 0.001
FALLBACK_SECONDS = 0.5
"""Changes of fallback endpoints are collected this long. A response for each of them would keep
the agent busy, and delay failovers."""


class Subscription:
    """Tracks what a client requested, received and rejected."""

    def __init__(self, type_url: str, cache: ResourceCache, wake: Callable[[], None]) -> None:
        self._type_url = type_url
        self._cache = cache
        self._wake = wake
        self.names: set[str] = set()
        self.nonce = 0
        self.sent_at = inf
        """When the unacknowledged response was sent; infinite if there is none."""
        self.rejected: dict[str, str] = {}
        """The client's error by resource name, or under "" for a complete LDS or CDS response."""
        self.fails_departures = False
        """Whether a removed host is first sent as unhealthy; see :func:`eds.departures`."""
        self._sent: dict[str, bytes] = {}
        self._in_flight: list[str] = []
        self._outdated: dict[str, None] = {}
        self._unchanged: set[str] = set()
        """Names that are to be sent at once, even if the client has their latest state."""
        self._postponed: set[str] = set()
        """Names whose fallback endpoints have changed. ``_timer`` sends them."""
        self._timer: asyncio.TimerHandle | None = None
        self._suspects: set[str] = set()
        """Names from a rejected response. They are sent one by one until the client accepts."""
        self._wildcard: Mapping[str, bytes] = {}
        self._implicit_wildcard = type_url != EDS
        self._must_answer = False

    async def request(self, names: set[str]) -> None:
        """Replace the requested names. For LDS and CDS, never having named any means all."""
        self._implicit_wildcard &= not names
        if self._implicit_wildcard:
            names = {WILDCARD}
        for name in self.names - names:
            self._remove(name)
        async for name in _paced(sorted(names - self.names)):
            self.names.add(name)
            self._cache.watch(name, self._invalidate)
            self._must_answer = True
            self._invalidate(name)
        if not names:  # Envoy does not acknowledge a type that it no longer watches.
            self.sent_at = inf

    def close(self) -> None:
        """Release all watches."""
        if self._timer is not None:
            self._timer.cancel()
        for name in list(self.names):
            self._remove(name)

    def _remove(self, name: str) -> None:
        self.names.remove(name)
        self._cache.unwatch(name, self._invalidate)
        self._suspects.discard(name)
        self._unchanged.discard(name)
        self._outdated.pop(name, None)
        self._sent.pop(name, None)
        self.rejected.pop(name, None)

    def _invalidate(self, name: str) -> None:
        self._outdated[name] = None
        self._wake()

    def resend(self, names: Iterable[str]) -> None:
        """Send these resources again even if they have not changed."""
        for name in sorted(self.names.intersection(names)):
            self._unchanged.add(name)
            self._invalidate(name)

    def awaits(self, nonce: str) -> bool:
        """Whether a request with this nonce is the first reply to the latest response."""
        return nonce == str(self.nonce) and self.sent_at < inf

    def acknowledge(self, nonce: str, error: str | None) -> None:
        """Record an ACK, or a NACK with its error. Replies to older responses are ignored."""
        if not self.awaits(nonce):
            return
        self.sent_at = inf
        names = [name for name in self._in_flight if not name or name in self.names]
        if error is None:
            self._suspects.difference_update(names)
            for name in names:
                self.rejected.pop(name, None)
        elif len(self._in_flight) > 1:
            self._suspects.update(names)
            self.resend(names)
        else:
            self.rejected.update(dict.fromkeys(names, error))

    async def next_response(self) -> dict[str, bytes] | None:
        """Return the resources to send now under a new :attr:`nonce`, if a response is due."""
        if not self._outdated or self.sent_at < inf:
            return None
        resources = await (self._changes() if self._type_url == EDS else self._everything())
        if resources is not None:
            self._in_flight = list(resources) if self._type_url == EDS else [""]
            self.nonce += 1
            self.sent_at = asyncio.get_running_loop().time()
        return resources

    async def _changes(self) -> dict[str, bytes] | None:
        """An EDS response may be partial: the client keeps the resources that it omits."""
        batch = dict[str, bytes]()
        size = 0
        async for name in _paced(list(self._outdated)):
            if batch and name in self._suspects:
                break
            del self._outdated[name]
            body = self._cache.get(EDS, name)
            if body is not None and self._is_due(name, body):
                self._unchanged.discard(name)
                self._postponed.discard(name)
                body = self._next_step(name, body)
                self._sent[name] = batch[name] = body
                size += len(body)
                if size >= _BATCH_BYTES or name in self._suspects:
                    break
        return batch or None

    def _is_due(self, name: str, body: bytes) -> bool:
        """Whether to send an assignment now. One that can wait is postponed."""
        if name in self._unchanged or name not in self._sent:
            return True
        if body == self._sent[name]:
            return False
        if not changes_only_fallback(self._sent[name], body):
            return True
        self._postponed.add(name)
        if self._timer is None:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(FALLBACK_SECONDS, self._send_postponed)
        return False

    def _send_postponed(self) -> None:
        names = self._postponed
        self._postponed = set()
        self._timer = None
        self.resend(names)

    def _next_step(self, name: str, body: bytes) -> bytes:
        """Return the assignment to send now on the way to ``body``."""
        if not self.fails_departures or name not in self._sent:
            return body
        step = with_departures(self._sent[name], body)
        if step != body:
            self._unchanged.add(name)
            self._outdated[name] = None
        return step

    async def _everything(self) -> dict[str, bytes] | None:
        """An LDS or CDS response must be complete: the client deletes what it omits."""
        outdated = self._outdated
        self._outdated = {}
        changed = self._must_answer
        self._must_answer = False
        async for name in _paced(outdated):
            body = self._cache.get(self._type_url, name)
            if body is not None and body != self._sent.get(name):
                self._sent[name] = body
                changed = True
        if WILDCARD not in self.names:
            self._wildcard = {}
        elif self._type_url == CDS:
            before = self._wildcard
            self._wildcard = await self._cache.all_clusters()
            changed |= before is not self._wildcard
        return {**self._wildcard, **self._sent} if changed else None


async def _paced(names: Iterable[str]) -> AsyncIterator[str]:
    """Yield the names, letting other tasks run between short stretches of work."""
    began = time.monotonic()
    for name in names:
        if time.monotonic() - began > _STEP_SECONDS:
            await asyncio.sleep(0)
            began = time.monotonic()
        yield name
