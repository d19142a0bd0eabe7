#!/usr/bin/env python3
"""An HTTP server that responds with its first argument, the name of its cluster.

SIGUSR1 closes the port to simulate an outage that Kubernetes does not notice. SIGUSR2 reopens it.
As process 1 of a container, the server ignores SIGTERM and serves throughout its grace period.
"""

import signal
import socket
import sys
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from threading import Thread


class Handler(BaseHTTPRequestHandler):
    """Gives the same response for every path, and keeps the connection open."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        body = f"{sys.argv[1]}\n".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Server(ThreadingTCPServer):
    """Listens on both IP families if the kernel has IPv6, and can reopen its port immediately."""

    address_family = socket.AF_INET6 if socket.has_dualstack_ipv6() else socket.AF_INET
    allow_reuse_address = True
    daemon_threads = True


if __name__ == "__main__":
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1, signal.SIGUSR2})
    while True:
        with Server(("", 8080), Handler) as server:
            Thread(target=server.serve_forever, daemon=True).start()
            signal.sigwait({signal.SIGUSR1})
            server.shutdown()
        signal.sigwait({signal.SIGUSR2})
