"""Passes a private key to the ``ssl`` module, which loads keys only from a path."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import IO

_DESCRIPTORS = Path("/proc/self/fd")


@contextmanager
def secret_file(data: bytes) -> Iterator[Path]:
    """Yield a path from which ``data`` can be read until the context ends.

    On Linux the data stays in memory. Other systems get a temporary file with mode 0600.
    """
    file, path = _create()
    with file:
        file.write(data)
        file.flush()
        yield path


def _create() -> tuple[IO[bytes], Path]:
    if hasattr(os, "memfd_create") and _DESCRIPTORS.is_dir():
        with suppress(OSError):  # A seccomp profile may forbid the call.
            descriptor = os.memfd_create("pem")
            return os.fdopen(descriptor, "wb"), _DESCRIPTORS / str(descriptor)
    file = NamedTemporaryFile(suffix=".pem")  # noqa: SIM115 - the caller closes it
    return file, Path(file.name)
