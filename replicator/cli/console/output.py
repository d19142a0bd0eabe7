"""Output helpers for documents, tables and notes.

Untrusted text is escaped before it reaches a terminal: control characters (C0, DEL, C1),
bidirectional controls, line separators and lone surrogates. Documents are ASCII, with sorted keys
and a final newline. Colour is used only on a terminal.
"""

import io
import json
import os
import re
import shutil
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from enum import StrEnum
from itertools import batched, chain
from pathlib import Path
from typing import Any, BinaryIO, TextIO

import click

from replicator.address import parse_address
from replicator.cli.console.json_text import json_parts
from replicator.cli.console.layout import Layout, wrapped
from replicator.cli.console.tables import Column, Row, cells
from replicator.errors import InputError
from replicator.reports.api.client import AgentClient
from replicator.reports.api.views import Selection

_UNSAFE = re.compile(
    "[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028\u2029\u202a-\u202e\u2066-\u2069\ud800-\udfff]"
)
_INPUT_LIMIT = 2 << 30
STDIN = "-"
_ROWS_PER_TABLE = 5000
"""Maximum rows per table when streaming a long list."""
_NAME = re.compile(r"[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?", re.ASCII)
_CLEAR = "\x1b[H\x1b[2J\x1b[3J"


class SummaryFormat(StrEnum):
    """Output formats of commands that summarize a run."""

    TABLE = "table"
    JSON = "json"


def _escape_one(match: re.Match[str]) -> str:
    code = ord(match[0])
    return f"\\x{code:02x}" if code <= 0xFF else f"\\u{code:04x}"  # noqa: PLR2004 - the largest one-byte escape


def escape(text: str) -> str:
    """Escape control characters so that ``text`` prints safely on one line."""
    return _UNSAFE.sub(_escape_one, text)


def render(document: Any, form: str, *, line: bool = False) -> str:  # noqa: ANN401  Any JSON value.
    """Serialize a document as ``json`` (on one line if ``line``) or ``yaml``, with a newline.

    Raises :class:`ValueError` for an unknown format.
    """
    if form == "json" and line:
        return json.dumps(document, allow_nan=False, sort_keys=True) + "\n"
    if form == "json":
        return "".join(json_parts(document)) + "\n"
    if form == "yaml":
        from clusters.folder.manifests import as_yaml  # noqa: PLC0415 - slow to import

        return as_yaml(document, sort_keys=True)
    message = f"unknown output format {form!r}"
    raise ValueError(message)


def emit(document: Any, form: str = "json") -> None:  # noqa: ANN401  Any JSON value.
    """Print one document on standard output, ``json`` or ``yaml``."""
    if form == "json":
        sys.stdout.writelines(chain(json_parts(document), "\n"))
    else:
        sys.stdout.write(render(document, form))
    sys.stdout.flush()


def say(text: str) -> None:
    """Print one escaped line on standard output, and flush it for a reader of a pipe."""
    sys.stdout.write(_printable(escape(text), sys.stdout) + "\n")
    sys.stdout.flush()


def say_wrapped(text: str, indent: int = 4) -> None:
    """Like :func:`say`, but break the line between words on a terminal. Not for commands."""
    if not sys.stdout.isatty():
        say(text)
        return
    for line in wrapped(escape(text), shutil.get_terminal_size().columns, " " * indent):
        say(line)


def warn(text: str) -> None:
    """Print one escaped line on standard error."""
    sys.stderr.write(_printable(escape(text), sys.stderr) + "\n")


def _printable(text: str, stream: TextIO) -> str:
    encoding = stream.encoding or "utf-8"
    return text.encode(encoding, "backslashreplace").decode(encoding)


def table(
    titles: Sequence[str],
    rows: Sequence[Sequence[str]],
    right: Sequence[int] = (),
    *,
    prose: Sequence[int] = (),
    spare: Sequence[int] = (),
) -> None:
    """Print a table, right-aligning the columns whose indexes are in ``right``.

    On a terminal, titles are bold and :meth:`Layout.within` fits the table to its width. Otherwise
    each row is one line of plain text, without trailing spaces.
    """
    layout = Layout(titles, [[escape(cell) for cell in row] for row in rows], right)
    if sys.stdout.isatty():
        lines = list(layout.within(shutil.get_terminal_size().columns, prose, spare))
        if os.environ.get("TERM") != "dumb":
            lines[0] = click.style(lines[0], bold=True)
    else:
        lines = list(layout.unlimited())
    sys.stdout.writelines(_printable(line, sys.stdout) + "\n" for line in lines)
    sys.stdout.flush()


class ReportFormat(StrEnum):
    """Output formats of commands that check a file."""

    TABLE = "table"
    JSON = "json"
    YAML = "yaml"


class DocumentFormat(StrEnum):
    """Output formats of commands that have no table view."""

    JSON = "json"
    YAML = "yaml"


def _check_size(size: int, name: str) -> None:
    if size > _INPUT_LIMIT:
        message = f"{shown_name(name)} is larger than the limit of {_INPUT_LIMIT >> 30} GiB"
        raise InputError(message, cure="split it, for example by namespace")


def _read_within_limit(stream: BinaryIO, name: str) -> bytes:
    content = io.BytesIO()
    while part := stream.read(1 << 20):
        content.write(part)
        _check_size(content.tell(), name)
    return content.getvalue()


def read_file(name: str) -> bytes:
    """Read a file, or standard input for ``-``. Raises :class:`InputError` on failure."""
    try:
        if name == STDIN:
            return _read_within_limit(sys.stdin.buffer, name)
        with Path(name).open("rb") as file:
            _check_size(os.fstat(file.fileno()).st_size, name)
            return _read_within_limit(file, name)
    except (OSError, ValueError) as error:
        cure = "pass a readable file, or - for standard input"
        raise InputError.unread(name, error, cure) from error


def write_file(path: Path, text: str) -> None:
    """Create or replace a file. Raises :class:`InputError` on failure."""
    try:
        path.write_text(text, encoding="utf-8")
    except OSError as error:
        message = f"{path} cannot be written ({error.strerror})"
        raise InputError(message, cure="choose a writable path") from error


def shown_name(name: str) -> str:
    """Return the name to use for a file in messages."""
    return "standard input" if name == STDIN else name


class Format(StrEnum):
    """Output formats of commands that have a table view."""

    TABLE = "table"
    WIDE = "wide"
    JSON = "json"
    YAML = "yaml"


def connect(agent: str, at: str | None = None) -> AgentClient:
    """Create a client for the agent at address ``agent``, without connecting yet.

    With ``at``, the agent forwards requests to that cluster.
    """
    if at is not None:
        selection(None, at)
    return AgentClient(parse_address(agent), at=at)


def selection(service: str | None, cluster: str | None, namespace: str | None = None) -> Selection:
    """Parse a service, --cluster and --namespace. Raises :class:`InputError` for a bad name."""
    if cluster is not None and not _NAME.fullmatch(cluster):
        raise InputError(
            f"--cluster {cluster[:80]!r} is not a cluster id", cure="use a-z, 0-9 and inner hyphens"
        )
    if namespace is not None and not _NAME.fullmatch(namespace):
        message = f"--namespace {namespace[:80]!r} is not a namespace"
        raise InputError(message, cure="use a-z, 0-9 and inner hyphens")
    if service is None:
        return Selection(namespace, cluster=cluster)
    if namespace and "/" not in service:
        service = f"{namespace}/{service}"
    if namespace and not service.startswith(f"{namespace}/"):
        message = f"{service[:80]!r} is not in the namespace {namespace}"
        raise InputError(message, cure="omit --namespace")
    namespace, separator, name = service.partition("/")
    if not (separator and _NAME.fullmatch(namespace) and _NAME.fullmatch(name)):
        message = f"{service[:80]!r} is not NAMESPACE/SERVICE"
        raise InputError(message, cure="use a name such as shop/cart")
    return Selection(namespace, name, cluster)


def repeat(refresh: Callable[[], None], interval: float, count: int | None, *, watch: bool) -> None:
    """Call ``refresh`` once, or with ``watch`` every ``interval`` seconds, up to ``count`` times.

    A watch on a terminal clears the screen before each call.
    """
    done = 0
    while True:
        if watch and sys.stdout.isatty():
            click.echo(_CLEAR, nl=False)
        refresh()
        done += 1
        if not watch or done == count:
            return
        time.sleep(interval)


_LIST_DELIMITERS = {
    Format.JSON: ('{\n  "items": [\n  ', ",\n  ", "\n  ]", '{\n  "items": []'),
    Format.YAML: ("items:\n", "", "", "items: []\n"),
}
"""The prefix, separator, suffix and empty form of a streamed list."""
PEOPLE = frozenset({Format.TABLE, Format.WIDE})
"""The human-readable formats."""


def show_rows(columns: Sequence[Column], rows: Sequence[Row], form: Format) -> None:
    """Print rows as a table, including the extra columns in ``wide`` format."""
    shown, lines = cells(columns, rows, wide=form is Format.WIDE)
    right = [number for number, column in enumerate(shown) if column.right]
    prose = [number for number, column in enumerate(shown) if column.prose]
    spare = [number for number, column in enumerate(shown) if column.spare]
    titles = [column.title for column in shown]
    table(titles, lines, right, prose=prose, spare=() if form is Format.WIDE else spare)


def show_long(columns: Sequence[Column], rows: Iterable[Row], form: Format) -> None:
    """Stream rows as a series of tables, to bound memory use."""
    parts = batched(rows, _ROWS_PER_TABLE, strict=False)
    show_rows(columns, next(parts, ()), form)  # An empty list still gets its titles.
    for part in parts:
        show_rows(columns, part, form)


def show_items(items: Iterable[Any], form: Format, notes: Callable[[], list[str]] = list) -> None:
    """Stream ``{"items": [...]}`` in the format of :func:`show_document`, then any ``notes``."""
    begin, between, end, none = _LIST_DELIMITERS[form]
    empty = True
    for item in items:
        text = render([item], form.value).removeprefix("[\n").removesuffix("\n]\n")
        text = text.replace("\n", "\n  ") if form is Format.JSON else text
        sys.stdout.write((begin if empty else between) + text)
        empty = False
    sys.stdout.write(none if empty else end)
    rest = render({"notes": current_notes}, form.value) if (current_notes := notes()) else ""
    if form is Format.JSON:
        rest = "," + rest.removeprefix("{") if rest else "\n}\n"
    sys.stdout.write(rest)


def show_document(document: Any, form: Format | DocumentFormat, *, line: bool = False) -> None:  # noqa: ANN401 - any JSON value
    """Print a document. With ``line``, print it as part of a JSON Lines or YAML stream."""
    if not line:
        emit(document, form.value)
        return
    separator = "---\n" if form is Format.YAML else ""
    sys.stdout.write(separator + render(document, form.value, line=True))
    sys.stdout.flush()


def show_note(text: str) -> None:
    """Print a note on standard error, prefixed with the program name."""
    warn(f"replicator: {text}")
