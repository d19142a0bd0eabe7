"""A blocking HTTP client for the operator API, over TCP or a Unix socket.

Failures raise types from :mod:`replicator.errors`: ``UnreachableError`` for a missing or invalid
response, ``RefusedError`` for denied access, ``InputError`` for an invalid request and
``CheckFailedError`` for a conflict. Proxy variables are ignored, because the address is local or a
forwarded port.
"""

import http.client
import json
import socket
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict
from math import isfinite
from typing import TYPE_CHECKING, Any, Literal, cast, overload
from urllib.parse import urlencode

from clusters.runtime.problem import ForeignCode
from replicator.address import DEFAULT_AGENT, Address, UnixAddress
from replicator.errors import (
    CheckFailedError,
    InputError,
    LaggedError,
    RefusedError,
    ReplicatorError,
    UnreachableError,
)
from replicator.formats import Json
from replicator.reports.api.views import Selection

if TYPE_CHECKING:  # Building these types would slow the start of every command.
    from replicator.formats.connections import ConnectionCount
    from replicator.formats.decisions import DecisionRow, FormerDecision, Released, TakenDecision
    from replicator.formats.endpoints import (
        ChangeEvent,
        EndpointHistory,
        PastRoutes,
        ServiceRow,
        StatedChanges,
    )
    from replicator.formats.explain import Explanation
    from replicator.formats.explain_probe import ProbeReport
    from replicator.formats.impact import DrainProgress, Impact
    from replicator.formats.items import EndpointItem
    from replicator.formats.snapshot import SnapshotDocument
    from replicator.formats.status import ClusterRow, PeerRow
    from replicator.reports.diagnosis.document import StatusResponse

_CONNECT_SECONDS = 3.0
_RESPONSE_SECONDS = 30.0
_LINE_LIMIT = 1 << 20
LONGEST_ANSWER = 1 << 26
"""Maximum response size in bytes. Snapshots are exempt, as they grow with the clusterset."""
_LARGEST_PAGE = 4096
_TOO_LARGE = "too large for a peer link"
"""Part of the other agent's error, which has no code of its own."""
_MOST_SERVICES = 200_000
_REFUSED = (401, 403)
_BAD_INPUT = (400, 404, 405)
_NOT_GOOD = 409


class _Connection(http.client.HTTPConnection):
    """An HTTP connection over TCP or a Unix socket. The Host header is always localhost."""

    def __init__(self, address: Address) -> None:
        super().__init__("localhost")
        self._address = address

    def connect(self) -> None:
        """Open the socket within the connect time-out."""
        address = self._address
        if isinstance(address, UnixAddress):
            self.sock = socket.socket(socket.AF_UNIX)
            self.sock.settimeout(_CONNECT_SECONDS)
            self.sock.connect(address.path)
        else:
            place = (address.host, address.port)
            self.sock = socket.create_connection(place, _CONNECT_SECONDS)


def _path(name: str, **parameters: object) -> str:
    """Return a path with a query string of the parameters that are not None."""
    given = {key: value for key, value in parameters.items() if value is not None}
    return f"{name}?{urlencode(given)}" if given else name


def _with_context_hint(address: Address, cure: str) -> str:
    """Lead with --context at the default address, which usually means that it was forgotten."""
    if str(address) != DEFAULT_AGENT:
        return cure
    return f"for Kubernetes, run `replicator --context NAME COMMAND`; for a local agent, {cure}"


def _not_an_agent(address: Address, detail: str) -> UnreachableError:
    return UnreachableError(
        f"the server on {address} is not a replicator agent ({detail})",
        cure=_with_context_hint(address, "give the agent's operator address with --agent"),
    )


def _number(text: str) -> float:
    """Parse a JSON number, raising ValueError for NaN and infinity."""
    number = float(text)
    if not isfinite(number):
        raise ValueError(text)
    return number


def nonsense(cluster: str, detail: str) -> UnreachableError:
    """Build the error for an invalid response from another cluster's agent."""
    message = f"invalid response from the agent of {cluster} ({detail})"
    cure = "check whether it runs another version; if not, its key may be compromised"
    return UnreachableError(message, cure=cure, code="no_sense")


def _error_from(address: Address, status: int, body: bytes) -> ReplicatorError:
    """Convert a non-200 response into an error."""
    try:
        payload = json.loads(body)["error"]
        code = ForeignCode(str(payload["code"]))
        message = str(payload["message"])
        cure = str(payload["cure"])
    except ValueError, KeyError, TypeError, RecursionError:
        return _not_an_agent(address, f"HTTP {status}")
    text = f"the agent on {address} responded: {message}"
    if status in _REFUSED:
        return RefusedError(text, cure=cure, code=code)
    if status in _BAD_INPUT:
        return InputError(text, cure=cure, code=code)
    if status == _NOT_GOOD:
        return CheckFailedError(message, cure=cure, code=code)
    return UnreachableError(text, cure=cure, code=code)


class AgentClient:
    """A client for one agent. Each request uses a new connection.

    Responses have the types that the server declares, but are not validated: a malformed one
    raises where it is read.
    """

    def __init__(
        self, address: Address, *, patience: float = _RESPONSE_SECONDS, at: str | None = None
    ) -> None:
        """Configure the client without connecting.

        If ``at`` is set, queries are forwarded to that cluster's agent. ``patience`` is the read
        timeout in seconds and must exceed the heartbeat interval of a watch.
        """
        self.address = address
        self._timeout = patience
        self._cluster = at
        self._at = "/v1" if at is None else f"/v1/at/{at}"

    def status(self) -> StatusResponse:
        """Return the ``/v1/status`` document."""
        return cast("StatusResponse", self._get("status"))

    def config(self) -> Json:
        """Return the agent's effective configuration."""
        return self._get("config")

    def clusters(self, within: float | None) -> list[ClusterRow]:
        """Return the rows of ``/v1/clusters``, with latencies of the last ``within`` seconds."""
        path = "clusters" if within is None else f"clusters?within={within:.0f}"
        return cast("list[ClusterRow]", self.items(path))

    def endpoints(self, chosen: Selection) -> Iterator[EndpointItem]:
        """Stream the items of ``/v1/endpoints`` without buffering the list."""
        return cast("Iterator[EndpointItem]", self._lines(_path("endpoints", **asdict(chosen))))

    def routed(self, chosen: Selection) -> Iterator[EndpointItem]:
        """Stream the items of ``/v1/routed``: the endpoints after routing."""
        return cast("Iterator[EndpointItem]", self._lines(_path("routed", **asdict(chosen))))

    def explain(self, namespace: str, service: str, address: str | None) -> Explanation:
        """Return the ``/v1/explain`` document."""
        path = _path("explain", namespace=namespace, service=service, address=address)
        return cast("Explanation", self._get(path))

    def endpoint_history(
        self, namespace: str, service: str, address: str | None
    ) -> EndpointHistory:
        """Return the ``/v1/endpoint-history`` document."""
        path = _path("endpoint-history", namespace=namespace, service=service, address=address)
        return cast("EndpointHistory", self._get(path))

    def past_routes(self, since_ns: int, after: str) -> PastRoutes:
        """Return one page of ``/v1/past-routes``."""
        return cast("PastRoutes", self._get(_path("past-routes", since=since_ns, after=after)))

    def probe(self, namespace: str, service: str, address: str | None) -> ProbeReport:
        """Have the agent connect to a service's remote endpoints (``POST /v1/probe``)."""
        wanted = {"namespace": namespace, "service": service, "address": address}
        report = self._post("/v1/probe", wanted, LONGEST_ANSWER)
        if not all(isinstance(report.get(key), list) for key in ("results", "skipped")):
            raise self._invalid_response("no probe results")
        return cast("ProbeReport", report)

    def changes(self, cluster: str, after: int) -> StatedChanges:
        """Return the ``/v1/changes`` document."""
        return cast("StatedChanges", self._get(_path("changes", cluster=cluster, after=after)))

    def impact(self, query: Json) -> Impact:
        """Return one page of ``/v1/impact``."""
        return cast("Impact", self._get(f"impact?{urlencode(query)}"))

    def drain_progress(self, query: Json) -> DrainProgress:
        """Return the ``/v1/drain-progress`` document."""
        return cast("DrainProgress", self._get(f"drain-progress?{urlencode(query)}"))

    def connections(self, query: Json) -> ConnectionCount:
        """Return the ``/v1/connections`` document."""
        answer = self._get(f"connections?{urlencode(query)}")
        lists = all(isinstance(answer.get(key), list) for key in ("items", "uncounted"))
        if not lists or not answer.keys() >= {"node_agents", "age_seconds"}:
            raise self._invalid_response("no count of connections")
        return cast("ConnectionCount", answer)

    def snapshot(self) -> SnapshotDocument:
        """Return the ``/v1/snapshot`` document."""
        return cast("SnapshotDocument", self._get("snapshot", None))

    def decide(self, decision: Json, *, confirmed: bool = False) -> TakenDecision:
        """Submit a signed decision (``POST /v1/decisions``).

        The admission of a new cluster whose name resembles a known one must be ``confirmed``.
        """
        path = "/v1/decisions?confirmed=1" if confirmed else "/v1/decisions"
        return cast("TakenDecision", self._post(path, decision))

    def release(self, cluster: str | None, service: str | None) -> Released:
        """Apply deferred withdrawals (``POST /v1/release``)."""
        return cast("Released", self._post("/v1/release", {"cluster": cluster, "service": service}))

    def watch(self, chosen: Selection) -> Generator[ChangeEvent]:
        """Yield changes as they are committed, subscribing on the first iteration.

        The stream never ends silently. It raises :class:`~replicator.errors.UnreachableError` if
        the agent closes it or times out, and :class:`~replicator.errors.LaggedError` if this reader
        falls behind.
        """
        with self._request(_path("/v1/watch", **asdict(chosen))) as response:
            yield from cast("Iterator[ChangeEvent]", self._events(response))
        raise UnreachableError(
            f"the agent on {self.address} ended the stream",
            cure="check whether the agent is restarting, then watch again",
        )

    @overload
    def items(self, path: Literal["clusters"]) -> list[ClusterRow]: ...
    @overload
    def items(self, path: Literal["peers"]) -> list[PeerRow]: ...
    @overload
    def items(self, path: Literal["services"]) -> list[ServiceRow]: ...
    @overload
    def items(self, path: Literal["decisions"]) -> list[DecisionRow]: ...
    @overload
    def items(self, path: Literal["history"]) -> list[FormerDecision]: ...
    @overload
    def items(self, path: str) -> Sequence[Mapping[str, Any]]: ...
    def items(self, path: str) -> Sequence[Mapping[str, Any]]:
        """Return the ``items`` of a list response such as ``/v1/peers``."""
        if path == "services" and self._cluster is not None:
            return self._services_in_pages()
        return self._items_of(self._get(path))

    def _services_in_pages(self) -> list[Json]:
        """Ask another cluster for its services, in pages that fit into a peer link's frames."""
        rows: dict[tuple[str, str], Json] = {}
        first = 0
        most = _LARGEST_PAGE
        while first < _MOST_SERVICES:
            try:
                page = self._items_of(self._get(f"services?first={first}&most={most}"))
            except UnreachableError as error:
                if most == 1 or _TOO_LARGE not in error.message:
                    raise
                most //= 2
                continue
            # A service that is created meanwhile moves another one into two pages.
            rows |= {(str(row.get("namespace")), str(row.get("service"))): row for row in page}
            if len(page) < most:
                return list(rows.values())
            first += most
        raise self._invalid_response("too many services")

    def _items_of(self, document: Json) -> list[Json]:
        items = document.get("items")
        if not isinstance(items, list) or not all(isinstance(item, dict) for item in items):
            raise self._invalid_response("no items")
        return cast("list[Json]", items)

    def _lines(self, path: str) -> Iterator[Json]:
        """Parse a streamed list with one item per line (:mod:`replicator.reports.api.rows`)."""
        with self._request(f"{self._at}/{path}") as response:
            first = response.readline(LONGEST_ANSWER).rstrip()
            if first != b'{"items":[':
                raise self._invalid_response("no items")
            while (line := response.readline(_LINE_LIMIT).strip()) != b"]}":
                if not line:
                    message = f"the agent on {self.address} sent a truncated list"
                    raise UnreachableError(
                        message, cure="check whether it is overloaded, then retry"
                    )
                yield self._object(line.removesuffix(b","))

    def _get(self, path: str, limit: int | None = LONGEST_ANSWER) -> Json:
        with self._request(f"{self._at}/{path}") as response:
            text = response.read(limit)
        if len(text) == limit:
            raise self._invalid_response("response too large")
        return self._object(text)

    def _post(self, path: str, body: Json, limit: int | None = None) -> Json:
        with self._request(path, json.dumps(body).encode()) as response:
            return self._object(response.read(limit))

    def _object(self, text: bytes) -> Json:
        try:
            document: Any = json.loads(text, parse_float=_number, parse_constant=_number)
        except (ValueError, RecursionError) as error:
            raise self._invalid_response("not JSON") from error
        if not isinstance(document, dict):
            raise self._invalid_response("not a JSON object")
        return document

    def _invalid_response(self, detail: str) -> UnreachableError:
        if self._cluster is not None:
            return nonsense(self._cluster, detail)
        return _not_an_agent(self.address, detail)

    def _events(self, response: http.client.HTTPResponse) -> Iterator[Json]:
        kind = b""
        while line := response.readline(_LINE_LIMIT):
            name, _, content = line.rstrip(b"\r\n").partition(b": ")
            if name == b"event":
                kind = content
            elif name == b"data" and kind == b"dropped":
                payload = self._object(content)
                raise LaggedError(
                    str(payload.get("message", "")), cure=str(payload.get("cure", ""))
                )
            elif name == b"data":
                yield self._object(content)

    @contextmanager
    def _request(self, path: str, body: bytes | None = None) -> Iterator[http.client.HTTPResponse]:
        connection = _Connection(self.address)
        try:
            connection.connect()
            connection.sock.settimeout(self._timeout)
            headers = {"Accept": "application/json"}
            if body is None:
                connection.request("GET", path, headers=headers)
            else:
                headers["Content-Type"] = "application/json"
                connection.request("POST", path, body, headers)
            # Close the response too: without a Content-Length it owns the socket.
            with connection.getresponse() as response:
                if response.status != http.HTTPStatus.OK:
                    raise _error_from(self.address, response.status, response.read(_LINE_LIMIT))
                yield response
        except PermissionError as error:
            raise RefusedError(
                f"no permission to open {self.address}",
                cure="run this as the user the agent runs as",
            ) from error
        except TimeoutError as error:
            raise UnreachableError(
                f"the request to the agent on {self.address} timed out",
                cure="check whether the agent is hung (/healthz) or overloaded",
            ) from error
        except OSError as error:
            cure = "start it, or give its operator address with --agent or REPLICATOR_AGENT"
            raise UnreachableError(
                f"cannot reach an agent on {self.address}: {error.strerror or error}",
                cure=_with_context_hint(self.address, cure),
            ) from error
        except http.client.HTTPException as error:
            raise _not_an_agent(self.address, type(error).__name__) from error
        finally:
            connection.close()
