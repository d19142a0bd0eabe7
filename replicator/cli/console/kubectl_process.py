"""Shows the login prompts of a kubectl process, and ends one that a wrapper script started."""

import os
import re
import selectors
import signal
import subprocess
import sys
import time
from contextlib import suppress
from io import FileIO
from threading import Thread
from typing import Self

_CHUNK = 65536
_HOLD_SECONDS = 1.0
"""kubectl exits right after it prints an error, whereas a credential plugin waits for the user."""
_LOG_LINE = re.compile(r"(?m)^[IWEF]\d{4} \d\d:\d\d:\d\d\.\d+ .*\n?")
"""kubectl's own log, which repeats each failed request."""


class ErrorOutput:
    """Collects a process's standard error, and shows the text after which the process waits.

    Start the process inside the context, with :attr:`descriptor` as its standard error. Nothing is
    shown after the context has ended, but the pipe is still emptied so that no writer blocks.
    """

    def __init__(self) -> None:
        self._source, self.descriptor = os.pipe()
        self._tail = b""
        self._is_open = True
        self._reader = Thread(target=self._read, daemon=True)

    def __enter__(self) -> Self:
        self._reader.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_open = False
        os.close(self.descriptor)

    def last_line(self) -> str:
        """Return the last line of a process that has ended. Call this after the context."""
        # A browser that a credential plugin started can keep the pipe open.
        self._reader.join(_HOLD_SECONDS)
        lines = self._tail.decode(errors="replace").strip().splitlines()
        return lines[-1] if lines else "no error output"

    def _read(self) -> None:
        with FileIO(self._source) as pipe, selectors.DefaultSelector() as waiting:
            waiting.register(pipe, selectors.EVENT_READ)
            held = b""
            due = None
            while True:
                if waiting.select(None if due is None else due - time.monotonic()):
                    if not (chunk := pipe.read(_CHUNK)):
                        return
                    held += chunk
                    self._tail = (self._tail + chunk)[-_CHUNK:]
                    due = due or time.monotonic() + _HOLD_SECONDS
                if due is not None and time.monotonic() >= due:
                    self._show(held)
                    held = b""
                    due = None

    def _show(self, text: bytes) -> None:
        if self._is_open:
            with suppress(OSError, ValueError):  # Our own standard error may be closed.
                sys.stderr.write(_LOG_LINE.sub("", text.decode(errors="replace")))
                sys.stderr.flush()


def kill_with_descendants(pid: int) -> None:
    """Kill a child process that has not been waited for, and the processes that it started.

    A wrapper script, such as that of MicroK8s, runs the real kubectl as its child. A process group
    would reach that child too, but would lose the terminal and its Ctrl-C.
    """
    family = [pid]
    children = _children()
    for member in family:
        family += children.pop(member, ())
    for member in family:
        with suppress(ProcessLookupError, PermissionError):
            os.kill(member, signal.SIGKILL)


def _children() -> dict[int, list[int]]:
    """Return the children of each process; nothing on a system without ``ps``."""
    children: dict[int, list[int]] = {}
    with suppress(OSError):
        command = "ps", "-A", "-o", "ppid=", "-o", "pid="
        table = subprocess.run(command, capture_output=True, text=True, check=False).stdout  # noqa: S603 - a fixed command
        for parent, child in re.findall(r"(\d+) +(\d+)", table):
            children.setdefault(int(parent), []).append(int(child))
    return children
