"""The JSON of lists and errors."""

from typing import TypedDict

from replicator.formats.errors import ErrorText


class Rows[T](TypedDict):
    """A list response."""

    # Do not inherit from this: pydantic would leave the type of the items out of the schema.
    items: list[T]


class Failure(TypedDict):
    """The body of every error response."""

    error: ErrorText
