"""Blocking calls that hang until a test lets them go."""

import os
import socket
from contextlib import contextmanager
from threading import Event

from testbed.waiting import eventually


class Gate:
    """A blocking call that returns when the gate opens. Leaving the block opens it."""

    def __init__(self):
        self.calls = 0
        self._opened = Event()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.open()

    def __call__(self, *_):
        self.calls += 1
        self._opened.wait()

    def open(self):
        self._opened.set()

    async def reached(self, calls=1):
        await eventually(lambda: self.calls >= calls, seconds=20)


class SystemResolver:
    """Replaces ``getaddrinfo``. ``tests/e2e/test_hangs.py`` has the real one behave alike."""

    def __init__(self, monkeypatch):
        self.answers = {}
        """An address, or the number of an error, for each name."""
        self.gates = {}
        """The lookups of these names hang."""
        self._real = socket.getaddrinfo
        monkeypatch.setattr(socket, "getaddrinfo", self._look_up)

    def _look_up(self, host, port, family=0, type=0, proto=0, flags=0):  # noqa: A002 - as in the standard library
        if not flags & socket.AI_NUMERICHOST:
            self.gates.get(host, lambda: None)()
            host = self.answers.get(host, host)
        if isinstance(host, int):
            raise socket.gaierror(host, "lookup failed")
        return self._real(host, port, family, type, proto, socket.AI_NUMERICHOST)


@contextmanager
def hanging_file(path):
    """Replace a file with a pipe, which blocks those who open it until the block ends."""
    content = path.read_bytes()
    pipe = path.with_name(f".{path.name}.pipe")
    os.mkfifo(pipe)
    path.unlink()
    path.hardlink_to(pipe)
    try:
        yield
    finally:
        # A reader that is late must find neither a missing nor an empty file.
        restored = path.with_name(f".{path.name}.restored")
        restored.write_bytes(content)
        restored.replace(path)
        descriptor = os.open(pipe, os.O_RDWR)
        os.write(descriptor, content)
        os.close(descriptor)
        pipe.unlink()
