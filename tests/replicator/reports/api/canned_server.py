"""A server that sends prepared HTTP responses."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from replicator.address import TcpAddress
from replicator.reports.api.client import AgentClient


@contextmanager
def answering(answer: bytes, *, then_wait: bool = False) -> Iterator[AgentClient]:
    """Yield a client of a server that sends ``answer``, then closes or (``then_wait``) hangs."""
    over = threading.Event()
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve() -> None:
            connection, _ = listener.accept()
            with connection:
                connection.recv(4096)
                connection.sendall(answer)
                if then_wait:
                    over.wait(20)

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        patience = 0.05 if then_wait else 10.0
        yield AgentClient(TcpAddress(*listener.getsockname()), patience=patience)
        over.set()
        thread.join(20)


def response(status: str, body: bytes) -> bytes:
    """A plain HTTP response."""
    head = f"HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}"
    return head.encode() + b"\r\n\r\n" + body
