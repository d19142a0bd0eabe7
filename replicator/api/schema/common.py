"""The JSON of lists and errors."""

from __future__ import annotations

from typing import Generic, TypeVar

from typing_extensions import TypedDict

from replicator.formats.errors import ErrorText

T = TypeVar("T")


class Rows(TypedDict, Generic[T]):
    """A list response."""

    items: list[T]


class Page(Rows[T]):
    """One page of a list, with the total number of items."""

    total: int


class Failure(TypedDict):
    """The body of every error response."""

    error: ErrorText
