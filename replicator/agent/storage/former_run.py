"""Stores and recalls what an agent in directory mode knows about its source."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path

from clusters.folder.vacancies import FormerRun, Subdirectory
from crdt import pack, unpack
from replicator.agent.storage.journal import Journal
from replicator.agent.storage.recorder import Recorder
from replicator.origins.elements import cluster_info
from replicator.origins.own_origin import OwnOrigin
from replicator.origins.schema import CLUSTER

_SUBDIRECTORIES = "subdirectories"
_FIRST_RECORDING_RELEASE = (1, 14)


async def former_run(journal: Journal, own: OwnOrigin, cluster: str) -> FormerRun:
    """Return what the journal says about the source."""
    uid = (await journal.recall("uid") or b"").decode()
    stored = await journal.recall(_SUBDIRECTORIES)
    rows = [] if stored is None else unpack(stored)
    if rows and _was_rolled_back(own, cluster):
        rows = []
        await journal.remember(_SUBDIRECTORIES, pack(rows))
    subdirectories = {
        Path(os.fsdecode(path)): Subdirectory(inode, tuple(parent)) for path, inode, parent in rows
    }
    published_ns = None if own.head is None else own.head.issued_at
    return FormerRun(uid, published_ns, frozenset(own.stated_services), subdirectories)


def _was_rolled_back(own: OwnOrigin, cluster: str) -> bool:
    """Whether the last release that published did not keep the subdirectories up to date."""
    entry = own.elements.get(pack([CLUSTER, cluster]))
    if entry is None:
        return False
    _, value = entry
    numbers = re.findall(r"\d+", cluster_info(value).software)
    return tuple(map(int, numbers)) < _FIRST_RECORDING_RELEASE


def remember_subdirectories(
    recorder: Recorder, subdirectories: Mapping[Path, Subdirectory]
) -> None:
    """Queue the source's subdirectories for the journal."""
    rows = [[os.fsencode(path), *known] for path, known in sorted(subdirectories.items())]
    recorder.remember(_SUBDIRECTORIES, pack(rows))
