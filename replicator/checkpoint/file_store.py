"""Keeps the checkpoint in the state directory, for agents that write no ConfigMap.

The journal's lock makes this agent the file's only writer. An unusable file is therefore moved
aside and replaced, whereas an unusable ConfigMap may be someone else's and is left alone.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from threading import Lock

import structlog

from clusters.errors import ClusterError
from clusters.folder.manifest_file import read_bounded
from clusters.problem import Problem
from replicator.checkpoint.document import KEY, MAX_BYTES, CheckpointError, decode

_FILE = "checkpoint.json.gz"
_log = structlog.get_logger()


class FileStore:
    """Implements :class:`~replicator.checkpoint.keeper.Store`."""

    def __init__(self, directory: Path, owner: str) -> None:
        """``owner`` is ``CLUSTERSET/CLUSTER``."""
        self._path, self._owner = directory / _FILE, owner
        self._aside = directory / f"{_FILE}.discarded"
        self.name = str(self._path)
        self._warning: Problem | None = None
        self._lock = Lock()  # The thread of a cancelled call keeps running.

    async def read(self) -> Mapping[str, bytes]:
        """Return the entries; none if the file is missing or unusable."""
        return await asyncio.to_thread(self._read)

    async def write(self, entries: Mapping[str, bytes]) -> bool:
        """Replace the file atomically."""
        try:
            await asyncio.to_thread(self._write, entries[KEY])
        except OSError as error:
            cure = "check that the state directory exists, has free space and is writable"
            raise ClusterError(f"write failed: {error.strerror}", cure=cure) from error
        return True

    def problems(self) -> list[Problem]:
        """Report a file that this agent has discarded, until an operator deletes it."""
        return [self._warning] if self._warning and os.path.lexists(self._aside) else []

    def _read(self) -> dict[str, bytes]:
        with self._lock:
            try:
                entries = {KEY: read_bounded(self._path, MAX_BYTES) or b""}
                decode(entries, self._owner)
            except FileNotFoundError:
                pass
            except OSError as error:
                self._discard(f"it cannot be read ({error.strerror})")
            except CheckpointError as error:
                self._discard(error.message)
            else:
                return entries
        return {}

    def _discard(self, why: str) -> None:
        self._warning = Problem(
            "checkpoint_discarded",
            f"the checkpoint {self._path} was discarded, because {why}; a cluster that was down "
            "when this agent started may receive traffic",
            f"drain any such cluster, then delete {self._aside}",
        )
        _log.warning(self._warning.code, problem=self._warning.message, cure=self._warning.cure)
        with suppress(OSError):  # The next write replaces the file, or reports why it cannot.
            self._path.replace(self._aside)

    def _write(self, data: bytes) -> None:
        temporary = self._path.with_name(f"{_FILE}.new")
        with self._lock, temporary.open("wb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
            temporary.replace(self._path)
