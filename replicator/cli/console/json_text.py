"""Writes indented JSON in ASCII with sorted keys, in parts, so that a long list is never copied."""

import json
import re
from collections.abc import Iterator
from itertools import islice

from replicator.errors import InputError

_NOT_ASCII = re.compile("[^\x00-\x7e]+")
_BATCH_SIZE = 500
_INDENT = "  "


def json_parts(document: object) -> Iterator[str]:
    """Yield a document's text. It, or the values of its keys, may be iterators instead of lists."""
    if not isinstance(document, dict) or not document:
        yield from _value_parts(document, "")
        return
    opening = "{"
    for key in sorted(document):
        yield f"{opening}\n{_INDENT}{_text(str(key))}: "
        yield from _value_parts(document[key], _INDENT)
        opening = ","
    yield "\n}"


def _value_parts(value: object, indent: str) -> Iterator[str]:
    if not isinstance(value, list | Iterator):
        yield _text(value).replace("\n", f"\n{indent}")
        return
    items = iter(value)
    opening = "["
    while batch := list(islice(items, _BATCH_SIZE)):
        inside = _text(batch).removeprefix("[").removesuffix("\n]")
        yield opening + inside.replace("\n", f"\n{indent}")
        opening = ","
    yield "[]" if opening == "[" else f"\n{indent}]"


def _text(value: object) -> str:
    import orjson  # noqa: PLC0415 - slow to import

    options = orjson.OPT_INDENT_2 | orjson.OPT_SORT_KEYS | orjson.OPT_NON_STR_KEYS
    try:
        text = orjson.dumps(value, default=list, option=options).decode()
    except orjson.JSONEncodeError as error:
        message = f"the input has a value that cannot be written as JSON: {error}"
        raise InputError(message, cure="remove that value") from error
    if text.isascii() and "\x7f" not in text:
        return text
    return _NOT_ASCII.sub(lambda found: json.dumps(found[0])[1:-1], text)
