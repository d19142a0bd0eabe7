"""Declares HTTP operations and generates their OpenAPI 3.1 document.

The server builds its routes from the same operations. Schemas come from the response types.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any, get_args, get_origin, get_type_hints

from aiohttp import web
from pydantic import TypeAdapter

from replicator import __version__
from replicator.formats import Json
from replicator.formats.common import Failure, Rows
from replicator.reports.api.queries import AT, Parameter, Query

JSON = "application/json"
_REF = "#/components/schemas/{model}"
_ERRORS = {
    "400": "A parameter or the request body is invalid.",
    "403": "The request is not allowed from this caller.",
    "404": "The requested resource is unknown to this agent.",
    "409": "The request conflicts with the current state, or this agent is a standby.",
    "503": "This agent or the remote cluster's agent is unavailable.",
}
_BODY_ERRORS = {"415": "The Content-Type is not application/json."}


@dataclass(frozen=True, slots=True)
class Operation:
    """An HTTP method and path with its handler."""

    path: str
    handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    about: str
    answer: Any
    """The type of the response body, or of an event's payload."""
    parameters: tuple[Parameter, ...] = ()
    body: Any = None
    """The request body type. Operations with a body use POST."""
    media: str = JSON
    headers: tuple[str, ...] = ()
    """Names of optional request headers."""

    @property
    def method(self) -> str:
        """The HTTP method."""
        return "GET" if self.body is None else "POST"


def of_query(
    path: str, query: Query, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> Operation:
    """Build the GET operation for a query from its handler's docstring and return type."""
    about = str(query.ask.__doc__)
    answer = get_type_hints(query.ask)["return"]
    if get_origin(answer) is Iterator:
        answer = Rows[get_args(answer)[0]]  # type: ignore[misc]  # made at run time
    return Operation(path, handler, about, answer, query.parameters)


def _parameters(operation: Operation) -> Iterable[Json]:
    placed = [("path", AT)] if f"{{{AT.name}}}" in operation.path else []
    for place, parameter in [*placed, *(("query", declared) for declared in operation.parameters)]:
        yield {
            "name": parameter.name,
            "in": place,
            "description": parameter.about,
            "required": parameter.needed,
            "schema": parameter.kind.schema,
        }
    for name in operation.headers:
        yield {"name": name, "in": "header", "schema": {"type": "string"}}


def _content(media: str, schema: Json) -> Json:
    return {"content": {media: {"schema": schema}}}


def describe(operations: Iterable[Operation]) -> Json:
    """Return the OpenAPI document for ``operations``."""
    known = {(operation.method, operation.path): operation for operation in operations}
    types: dict[tuple[str, str, str], Any] = {("", "", "failure"): Failure}
    for key, operation in known.items():
        types[*key, "answer"] = operation.answer
        types |= {} if operation.body is None else {(*key, "body"): operation.body}
    wanted = [(key, "serialization", TypeAdapter(kind)) for key, kind in types.items()]
    generated, definitions = TypeAdapter.json_schemas(wanted, ref_template=_REF)  # type: ignore[arg-type]  # the mode is inferred as str
    schemas = {key: schema for (key, _), schema in generated.items()}
    failure = _content(JSON, schemas["", "", "failure"])
    paths: dict[str, Json] = {}
    for (method, path), operation in known.items():
        # An event stream is typed as a string; its payload is listed under components.
        schema = schemas[method, path, "answer"] if operation.media == JSON else {"type": "string"}
        errors = _ERRORS | ({} if operation.body is None else _BODY_ERRORS)
        described = {
            "summary": operation.about,
            "parameters": list(_parameters(operation)),
            "responses": {
                "200": {"description": operation.about} | _content(operation.media, schema),
                **{status: {"description": text} | failure for status, text in errors.items()},
            },
        }
        if operation.body is not None:
            body = _content(JSON, schemas[method, path, "body"])
            described["requestBody"] = {"required": True} | body
        paths.setdefault(path, {})[method.lower()] = described
    return {
        "openapi": "3.1.0",
        "info": {"title": "Operator API of a replicator agent", "version": __version__},
        "paths": paths,
        "components": {"schemas": definitions.get("$defs", {})},
    }
