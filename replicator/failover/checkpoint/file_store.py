"""Keeps the checkpoint in the state directory, for agents that write no ConfigMap.

The journal's lock makes this agent the file's only writer. An unusable file is therefore moved
aside and replaced, whereas an unusable ConfigMap may be someone else's and is left alone.
"""

import errno
import os
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

import structlog

from clusters.errors import ClusterError
from clusters.folder.manifest_file import read_bounded
from clusters.runtime.problem import Problem
from clusters.runtime.reread import Reread
from clusters.runtime.threads import Threads, hang_of
from replicator.failover.checkpoint.document import KEY, MAX_BYTES, CheckpointError, decode

_FILE = "checkpoint.json.gz"
_SHORTAGES = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOMEM})
"""Errors that say nothing about the file, so the read is tried again."""
_log = structlog.get_logger()


class FileStore:
    """Implements :class:`~replicator.failover.checkpoint.keeper.Store`."""

    def __init__(self, directory: Path, owner: str) -> None:
        """``owner`` is ``CLUSTERSET/CLUSTER``."""
        self._path = directory / _FILE
        self._owner = owner
        self._aside = directory / f"{_FILE}.discarded"
        self.name = str(self._path)
        self._warning: Problem | None = None
        self._thread = Threads("checkpoint")
        self._has_aside = Reread("checkpoint", partial(os.path.lexists, self._aside), known=True)

    async def read(self) -> Mapping[str, bytes]:
        """Return the entries; none if the file is missing or unusable."""
        return await self._thread.run(self._read)

    async def write(self, entries: Mapping[str, bytes]) -> bool:
        """Replace the file atomically."""
        try:
            await self._thread.run(self._write, entries[KEY])
        except OSError as error:
            cure = "check that the state directory exists, has free space and is writable"
            raise ClusterError(f"write failed: {error.strerror}", cure=cure) from error
        return True

    def problems(self) -> list[Problem]:
        """Report a file that this agent has discarded, until an operator deletes it."""
        return [self._warning] if self._warning and self._has_aside() else []

    def hang(self) -> ClusterError | None:
        """Return an error while a read or write hangs."""
        if not self._thread.hangs:
            return None
        return ClusterError(hang_of("the file"), cure="check the disk of the state directory")

    def _read(self) -> dict[str, bytes]:
        try:
            entries = {KEY: read_bounded(self._path, MAX_BYTES) or b""}
            decode(entries, self._owner)
        except FileNotFoundError:
            pass
        except OSError as error:
            if error.errno in _SHORTAGES:
                cure = "raise the agent's limit of open files or memory; it then reads the file"
                raise ClusterError(f"read failed: {error.strerror}", cure=cure) from error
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
        with temporary.open("wb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
            temporary.replace(self._path)
