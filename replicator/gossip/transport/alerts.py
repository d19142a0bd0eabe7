"""Tell a client why its certificate was rejected.

When a handshake fails, asyncio closes the connection without sending OpenSSL's alert. A peer then
cannot tell a missing CA from a wrong clock.
"""

import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_held: ContextVar[list[ssl.SSLError]] = ContextVar("held_rejections")


class AlertingConnection(ssl.SSLObject):
    """Within :func:`sending_alerts`, delays a rejection until the client's next packet."""

    _rejected = False

    def do_handshake(self) -> None:
        if self._rejected:
            raise ConnectionAbortedError
        try:
            super().do_handshake()
        except ssl.SSLCertVerificationError as error:
            if (held := _held.get(None)) is None:
                raise
            self._rejected = True
            held.append(error.with_traceback(None))
            raise ssl.SSLWantReadError from None  # asyncio sends pending output before it reads.


@contextmanager
def sending_alerts() -> Iterator[None]:
    """Surround one inbound handshake. Raises its rejection, however the connection then ends."""
    held: list[ssl.SSLError] = []
    token = _held.set(held)
    try:
        yield
    except OSError:
        if held:
            raise held.pop() from None
        raise
    finally:
        _held.reset(token)
