"""The HTTP status and body with which an agent refuses a request."""

import json

from clusters.runtime.problem import Code, Problem
from replicator.errors import (
    CheckFailedError,
    InputError,
    NotFoundError,
    RefusedError,
    ReplicatorError,
)


class BadRequestError(ReplicatorError):
    """An invalid query parameter or request body (HTTP 400)."""

    code: Code = "bad_parameter"


_STATUSES: tuple[tuple[type[ReplicatorError], int], ...] = (
    (BadRequestError, 400),
    (NotFoundError, 404),
    (InputError, 400),
    (RefusedError, 403),
    (CheckFailedError, 409),
)


def error_document(problem: Problem) -> bytes:
    """Encode an error body: ``{"error": {"code", "message", "cure"}}``."""
    document = {"error": problem.to_json()}
    return json.dumps(document, sort_keys=True).encode() + b"\n"


def refused(error: ReplicatorError) -> tuple[int, bytes]:
    """Return the HTTP status and body for ``error``."""
    status = next((number for kind, number in _STATUSES if isinstance(error, kind)), 503)
    return status, error_document(error.as_problem())
