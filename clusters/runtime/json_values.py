"""Checks of values in decoded JSON that nothing has validated."""

from typing import Any


def mapping(value: object) -> dict[str, Any]:
    """Return ``value``, or an empty mapping if it is missing or malformed."""
    return value if isinstance(value, dict) else {}


def array(value: object) -> list[Any]:
    """Return ``value``, or an empty list if it is missing or malformed."""
    return value if isinstance(value, list) else []


def is_encodable(text: str) -> bool:
    """Return whether ``text`` encodes as UTF-8. JSON can contain lone surrogates."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True
