"""Startup: restoring remote origins from the journal, and an unavailable API server."""

import asyncio
from pathlib import Path

import pytest

from clusters.errors import ClusterUnavailableError
from crdt import ZERO
from replicator.agent.storage.journal import Journal, RemoteState
from replicator.agent.storage.restore import restore_remotes, uid_of
from replicator.daemon.build import Parts, unless
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.protocol.codec import encode_head, encode_record
from tests.support.replica_mesh import ReplicaMesh
from tests.support.scripted_peers import ScriptedOrigin


def test_a_stored_origin_that_does_not_match_its_head_is_discarded() -> None:
    author = ScriptedOrigin(ReplicaMesh("mesa"), "fjord")
    author.publish("10.20.1.4")
    head, record = encode_head(author.head), encode_record(author.record)
    entries = list(author.transfer().entries)
    element, stamp, op, value = entries[-1]
    corrupt = [*entries[:-1], (element, stamp, op, value + b"\xc0")]
    good, bad = (
        restore_remotes([RemoteState("fjord", head, record, rows)], RemoteOrigin)[0]
        for rows in (entries, corrupt)
    )
    assert (good.head, good.version) == (author.head, author.head.version)
    assert (bad.head, bad.version, len(bad.elements)) == (None, ZERO, 0)


class Source:
    """A source that returns its cluster UID, or is unavailable."""

    def __init__(self) -> None:
        self.known: str | None = None

    async def uid(self) -> str:
        if self.known is None:
            raise ClusterUnavailableError("connection refused")
        return self.known


async def test_the_cluster_uid_comes_from_the_journal_while_the_api_server_is_down(
    tmp_path: Path,
) -> None:
    source, journal = Source(), await Journal.open(tmp_path)
    try:
        with pytest.raises(ClusterUnavailableError):
            await uid_of(source, journal)
        for known in ("uid-1", "uid-2"):
            source.known = known
            assert await uid_of(source, journal) == known
            source.known = None
            assert await uid_of(source, journal) == known
    finally:
        await journal.close()


async def test_a_stop_signal_cancels_a_hanging_startup() -> None:
    stop, cancelled = asyncio.Event(), asyncio.Event()

    async def build() -> Parts:
        stop.set()
        try:
            return await asyncio.Future()
        finally:
            cancelled.set()

    assert await unless(stop, build()) is None
    assert cancelled.is_set()
