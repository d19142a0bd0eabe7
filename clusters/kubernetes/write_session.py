"""The API session for writes to managed objects.

A mass failover is limited by the agent's CPU time per write, and aiohttp's general-purpose request
handling doubles the cost of sending one. Direct connections therefore use
:mod:`clusters.kubernetes.keep_alive`. Proxies and unusual URLs still use aiohttp.
"""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus
from types import TracebackType

from clusters.kubernetes.api_errors import status_of_response
from clusters.kubernetes.client import (
    HEADERS,
    MAX_ERROR_BYTES,
    ApiRefusedError,
    ApiSession,
    connection_error,
    interrupted_error,
    too_large_error,
)
from clusters.kubernetes.keep_alive import Pool, Response, is_supported
from clusters.kubernetes.route import Route

_HEADERS = {**HEADERS, "Content-Type": "application/json"}


class WriteSession(ApiSession):
    """An :class:`ApiSession` that sends plain requests more cheaply, with the same results."""

    _route: Route | None = None
    _pool: Pool | None = None

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._close_pool()
        await super().__aexit__(kind, error, traceback)

    def _close_pool(self) -> None:
        if self._pool is not None:
            self._pool.close()
        self._route = self._pool = None

    def _pool_for(self, route: Route) -> Pool | None:
        """Return the pool for ``route``, or None to use aiohttp. New credentials get a new pool."""
        if self._http is None or self._http.closed:
            return None
        if route is not self._route and route != self._route:
            self._close_pool()
            self._pool = Pool(route, _HEADERS, self._clock) if is_supported(route) else None
        self._route = route
        return self._pool

    async def _fetch(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None,
        data: bytes | None,
        limit: int,
    ) -> bytes:
        route = await self._connection.route()
        for is_retry in (False, True):
            pool = None if query or method == "PATCH" else self._pool_for(route)
            if pool is None:
                return await super()._fetch(method, path, query, data, limit)
            try:
                response = await pool.request(method, path, data or b"", limit)
            except OSError as error:
                raise connection_error(route, error) from error
            if is_retry or response.status != HTTPStatus.UNAUTHORIZED:
                break
            route = await self._connection.renew(route)
        self._warnings.take(response.header(b"warning"))
        if response.status >= HTTPStatus.MULTIPLE_CHOICES:
            raise _rejection(route, response)
        if len(response.body) > limit:
            raise too_large_error(limit)
        if not response.complete:
            raise interrupted_error(method, path, "incomplete body")
        return bytes(response.body)


def _rejection(route: Route, response: Response) -> ApiRefusedError:
    headers = {"Retry-After": next(iter(response.header(b"retry-after")), "")}
    body = route.redact_bytes(bytes(response.body[:MAX_ERROR_BYTES]))
    return ApiRefusedError(status_of_response(response.status, headers, body))
