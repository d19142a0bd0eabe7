"""Replaces the leader election that release 0.1 had for directory sources with a file lock."""

from __future__ import annotations

import asyncio
import fcntl
import os
from contextlib import ExitStack
from pathlib import Path

import structlog

from clusters.clock import Clock
from replicator.errors import ConfigError

LOCK_FILE = ".replicator-lock"
_RETRY_SECONDS = 0.5
_log = structlog.get_logger()


async def lock_source(directory: Path, held: ExitStack, clock: Clock, stop: asyncio.Event) -> bool:
    """Wait for the directory's lock and keep it until ``held`` closes.

    Returns False if ``stop`` is set first. Raises :class:`ConfigError` if locking is impossible.
    """
    path = directory / LOCK_FILE
    logged = False
    while not stop.is_set():
        try:
            held.callback(os.close, await asyncio.to_thread(_locked, path))
        except (BlockingIOError, FileNotFoundError) as error:
            if not logged:
                busy = isinstance(error, BlockingIOError)
                why = "another agent holds the lock" if busy else "the directory does not exist"
                _log.warning("waiting_for_lock", path=str(path), why=why)
            logged = True
        except OSError as error:
            cure = "make the directory writable, or run one agent and remove lease.enabled"
            raise ConfigError(f"cannot lock {path}: {error.strerror}", cure=cure) from error
        else:
            return True
        await clock.sleep(_RETRY_SECONDS)
    return False


def _locked(path: Path) -> int:
    """Return a descriptor that holds the lock of ``path``. Raises :class:`OSError`."""
    with ExitStack() as attempt:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o644)
        attempt.callback(os.close, descriptor)
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        attempt.pop_all()
    return descriptor
