"""Stores and recalls what an agent in directory mode knows about its source."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

from clusters.folder.vacancies import FormerRun, Subdirectory
from crdt import pack, unpack
from replicator.agent.storage.journal import Journal
from replicator.agent.storage.recorder import Recorder
from replicator.origins.own_origin import OwnOrigin

_SUBDIRECTORIES = "subdirectories"


async def former_run(journal: Journal, own: OwnOrigin) -> FormerRun:
    """Return what the journal says about the source."""
    uid = (await journal.recall("uid") or b"").decode()
    stored = await journal.recall(_SUBDIRECTORIES)
    rows = [] if stored is None else unpack(stored)
    subdirectories = {
        Path(os.fsdecode(path)): Subdirectory(inode, parent_inode)
        for path, inode, parent_inode in rows
    }
    published_ns = None if own.head is None else own.head.issued_at
    return FormerRun(uid, published_ns, frozenset(own.stated_services), subdirectories)


def remember_subdirectories(
    recorder: Recorder, subdirectories: Mapping[Path, Subdirectory]
) -> None:
    """Queue the source's subdirectories for the journal."""
    rows = [[os.fsencode(path), *known] for path, known in sorted(subdirectories.items())]
    recorder.remember(_SUBDIRECTORIES, pack(rows))
