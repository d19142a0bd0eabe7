"""An HTTP proxy that leads every CONNECT to one server, as a tunnel into a cluster does."""

import selectors
import socket
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from urllib.parse import urlsplit


def _relay(client, upstream):
    with selectors.DefaultSelector() as selector, suppress(ConnectionError):
        selector.register(client, selectors.EVENT_READ, upstream)
        selector.register(upstream, selectors.EVENT_READ, client)
        while True:
            for readable, _ in selector.select():
                received = readable.fileobj.recv(65536)
                if not received:
                    return
                readable.data.sendall(received)


@contextmanager
def tunnel_to(url):
    """Yield the proxy's URL."""
    target = urlsplit(url)

    class Handler(BaseHTTPRequestHandler):
        def do_CONNECT(self):
            with socket.create_connection((target.hostname, target.port)) as upstream:
                self.send_response_only(200)
                self.end_headers()
                _relay(self.connection, upstream)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
