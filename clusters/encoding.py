"""Handles what editors, shells and the clipboard do to text files."""

from __future__ import annotations

import codecs
import re
from contextlib import suppress

_ENCODINGS = {
    "utf-32": (codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE),  # First: its mark starts like UTF-16's.
    "utf-16": (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE),
}
_PASTED = {
    r"^ *\t": "indent with spaces, not tabs",
    r"^```": "remove the Markdown code fence",
    r"\xa0": "replace the no-break spaces with ordinary spaces",
}


def as_utf8(data: bytes) -> bytes:
    """Convert text with a byte-order mark, such as PowerShell's ``>`` writes, to plain UTF-8.

    In concatenated files, any line may start with a mark.
    """
    for encoding, marks in _ENCODINGS.items():
        if data.startswith(marks):
            with suppress(UnicodeDecodeError):
                data = data.decode(encoding).encode()
    mark = codecs.BOM_UTF8
    return data.removeprefix(mark).replace(b"\n" + mark, b"\n")


def cure_for_pasted(text: str, line: int) -> str | None:
    """Name the invisible or pasted characters that explain a YAML error at ``line``, if any."""
    nearby = "\n".join(text.split("\n")[max(0, line - 2) : line])
    for pattern, cure in _PASTED.items():
        if re.search(pattern, nearby, re.MULTILINE):
            return cure
    return None
