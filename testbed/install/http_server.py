"""Runs in a pod: ``python3 http_server.py REPLY PORT`` answers every GET with REPLY.

It keeps connections alive. Its status is 503 after SIGUSR1, and 200 again after SIGUSR2.
"""

from __future__ import annotations

import signal
import sys
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

FAIL, RECOVER = signal.SIGUSR1, signal.SIGUSR2


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    status = HTTPStatus.OK
    reply = b""

    def do_GET(self) -> None:
        self.send_response(self.status)
        self.send_header("Content-Length", str(len(self.reply)))
        self.end_headers()
        self.wfile.write(self.reply)

    def log_message(self, *_: object) -> None:
        pass


class _Server(ThreadingHTTPServer):
    request_queue_size = 128

    def server_bind(self) -> None:
        self.socket.bind(self.server_address)  # The base class would look up its name in DNS.


def _set_status(number: int, _frame: object) -> None:
    _Handler.status = HTTPStatus.SERVICE_UNAVAILABLE if number == FAIL else HTTPStatus.OK


def main(reply: str, port: str) -> None:
    """Serve until killed."""
    _Handler.reply = reply.encode()
    for number in (FAIL, RECOVER):
        signal.signal(number, _set_status)
    _Server(("", int(port)), _Handler).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
