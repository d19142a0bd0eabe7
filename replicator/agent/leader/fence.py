"""Holds back a leader's writes to its cluster until the Lease confirms that it still leads.

A write that is already in flight can still arrive after a takeover. The successor corrects it.
"""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext

from clusters.base import Apply
from clusters.errors import ClusterUnavailableError, WriteError
from clusters.model import Priority, SliceChange
from replicator.agent.leader.election import Leadership
from replicator.failover.checkpoint.keeper import Store

_WAIT_SECONDS = 1.0
"""A write that would wait longer fails, so that it is planned again from current state."""
_RETRY_SECONDS = 0.25


async def _confirmed(leadership: Leadership) -> None:
    if leadership.confirmed or await leadership.until(lambda: leadership.confirmed, _WAIT_SECONDS):
        return
    error = ClusterUnavailableError(
        "writes are suspended until the leader has read its Lease",
        cure="check the API server and the network from this pod to it",
        code="api_unreachable",
    )
    error.retry_after = _RETRY_SECONDS
    raise error


async def fenced_write(
    leadership: Leadership,
    apply: Apply,
    change: SliceChange,
    waiting: Callable[[], AbstractContextManager[None]] = nullcontext,
) -> None:
    """Apply a change. A conflict may come from a successor, so it causes a read of the Lease.

    ``waiting()`` encloses any wait for a confirmation.
    """
    if not leadership.confirmed:
        with waiting():
            await _confirmed(leadership)
    if change.priority < Priority.LIVE:
        leadership.read_ahead()
    try:
        await apply(change)
    except WriteError as error:
        if error.code == "conflict":
            leadership.doubt()
        raise


class FencedStore:
    """The checkpoint's store, with the same rule for writes."""

    def __init__(self, store: Store, leadership: Leadership) -> None:
        self._store = store
        self._leadership = leadership
        self.name = store.name

    async def read(self) -> Mapping[str, bytes]:
        return await self._store.read()

    async def write(self, entries: Mapping[str, bytes]) -> bool:
        await _confirmed(self._leadership)
        written = await self._store.write(entries)
        if not written:
            self._leadership.doubt()
        return written
