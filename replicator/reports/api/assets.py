"""Serves the static files of the status page.

The Content-Security-Policy allows only the page's own scripts and requests to its own agent, so
injected markup cannot load, send or run anything.
"""

import asyncio
from pathlib import Path

from aiohttp import web

_DIRECTORY = Path(__file__).parent / "page"
_TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript"}
_FILES = {"/": "index.html"} | {
    f"/{file.name}": file.name for file in _DIRECTORY.iterdir() if file.suffix in {".css", ".js"}
}
_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "
    "img-src 'self' data:; frame-ancestors 'none'; base-uri 'none'; form-action 'none'"
)
_HEADERS = {
    "Cache-Control": "no-cache",
    "Content-Security-Policy": _POLICY,
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}


def add_page(app: web.Application) -> None:
    """Add the routes that serve the status page at ``/``."""
    for path in _FILES:
        app.router.add_get(path, _send)


async def _send(request: web.Request) -> web.Response:
    file = _DIRECTORY / _FILES[request.path]
    text = await asyncio.to_thread(file.read_text, encoding="utf-8")
    return web.Response(text=text, content_type=_TYPES[file.suffix], headers=_HEADERS)
