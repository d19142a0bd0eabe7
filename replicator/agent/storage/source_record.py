"""Stores and recalls what an agent in directory mode knows about its source.

The record is committed with a batch of the local origin, and each change of it gets a new version.
So a journal whose version is current also has the current record.
"""

import os
from collections.abc import Callable, Collection
from pathlib import Path

from msgpack import Packer

from clusters.folder.cluster import DirectoryCluster
from clusters.folder.mounts import Mount
from clusters.folder.record import FileRecord, FormerRun, SourceRecord
from clusters.model import ServiceKey
from clusters.names import Reference
from crdt import Head, pack, unpack
from replicator.agent.storage.journal import Journal
from replicator.gossip.origins.own_origin import OwnOrigin

_RECORD = "source/1/record"
_HEAD = "source/1/head"
"""The version to which the record belongs. An earlier release publishes without updating either."""
_SUBDIRECTORIES = "subdirectories"
"""The inodes that release 1.14 stored."""


async def former_run(journal: Journal, own: OwnOrigin) -> FormerRun:
    """Return what the journal says about the source."""
    uid = (await journal.recall("uid") or b"").decode()
    stored = await journal.recall(_RECORD)
    record = _decoded(stored) if stored else SourceRecord()
    if own.head is None:
        return FormerRun(uid, record)
    version, names = unpack(await journal.recall(_HEAD) or pack([[], []]))
    if tuple(version) == tuple(own.head.version):
        unattributed = frozenset(ServiceKey(*name) for name in names)
        return FormerRun(uid, record, is_recorded=True, unattributed=unattributed or None)
    rows = unpack(await journal.recall(_SUBDIRECTORIES) or pack([]))
    inodes = {_path(path): inode for path, inode, _ in rows}
    return FormerRun(uid, unattributed=frozenset(own.stated_services), inodes=inodes)


class SourceRecorder:
    """Adds the source's record to the batches of the local origin."""

    def __init__(
        self,
        source: DirectoryCluster,
        own: OwnOrigin,
        kept: Collection[ServiceKey],
        publish: Callable[[], None],
    ) -> None:
        """``kept`` is a live view of the services that have elements from the journal."""
        self._source = source
        self._own = own
        self._kept = kept
        self._publish = publish
        self._is_stored = False
        self._encoder = _Encoder()
        source.follow_record(self._note_change)

    def _note_change(self) -> None:
        if self._is_stored:
            self._is_stored = False
            self._own.advance_version()
            self._publish()

    def facts(self, head: Head) -> dict[str, bytes]:
        """Return the values to commit with ``head``."""
        # With gaps in the source, only a current journal lets the agent get this far.
        self._source.confirm_record()
        unattributed = sorted(self._kept) if self._source.health().gaps.is_unbounded else []
        facts = {_HEAD: pack([list(head.version), [list(key) for key in unattributed]])}
        if not self._is_stored:
            self._is_stored = True
            facts[_RECORD] = self._encoder.encode(self._source.record())
            facts[_SUBDIRECTORIES] = pack([])  # Or a rollback would find outdated ones.
        return facts


class _Encoder:
    """Encodes successive records. One change would otherwise cost as much as all files."""

    def __init__(self) -> None:
        self._rows: dict[str, tuple[FileRecord, bytes]] = {}
        """Each file's record when it was last encoded, and the result."""

    def encode(self, record: SourceRecord) -> bytes:
        former_rows, self._rows = self._rows, {}
        for path, file in record.files.items():
            row = former_rows.get(name := str(path))  # A string hashes much faster than a path.
            if row is None or row[0] is not file:
                objects = [[*ref, key.name] for ref, key in file.services.items()]
                row = file, pack([os.fsencode(path), objects, file.digest])
            self._rows[name] = row
        mounts = [
            [os.fsencode(path), *map(os.fsencode, mount)] for path, mount in record.mounts.items()
        ]
        array_of: Callable[[int], bytes] = Packer().pack_array_header
        files = b"".join(encoded for _, encoded in self._rows.values())
        return array_of(2) + array_of(len(self._rows)) + files + pack(mounts)


def _decoded(stored: bytes) -> SourceRecord:
    file_rows, mount_rows = unpack(stored)
    files = {}
    for path, objects, digest in file_rows:
        services = {
            Reference(kind, namespace, name): ServiceKey(namespace, service)
            for kind, namespace, name, service in objects
        }
        files[_path(path)] = FileRecord(services, digest)
    mounts = {_path(path): Mount(*map(os.fsdecode, mount)) for path, *mount in mount_rows}
    return SourceRecord(files, mounts)


def _path(encoded: bytes) -> Path:
    return Path(os.fsdecode(encoded))
