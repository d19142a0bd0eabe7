"""Markdown formatting shared by the page generators."""

import re
from collections.abc import Iterable, Sequence
from html import escape
from pathlib import Path

ROOT = Path(__file__).parents[2]


def code(text: str) -> str:
    """Format code for a table cell. A pipe needs HTML, because it would end the cell."""
    return f"<code>{escape(text).replace('|', '&#124;')}</code>" if "|" in text else f"`{text}`"


def prose(text: str) -> str:
    """Convert a docstring or help text to Markdown, with one line per paragraph."""
    text = re.sub(r":\w+:`~?(?:[\w.]+\.)?(\w+)`", r"`\1`", text).replace("``", "`")
    return "\n\n".join(" ".join(part.split()) for part in text.split("\n\n"))


def _cell(text: str) -> str:
    text = re.sub(r"`([^`]+)`", lambda span: code(span[1]), " ".join(text.split()))
    return text.replace("|", "&#124;")


def table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = (headings, ["---"] * len(headings), *rows)
    return "".join(f"| {' | '.join(map(_cell, line))} |\n" for line in lines)


def definitions(rows: Iterable[tuple[str, str]]) -> str:
    """Format terms and their descriptions as a list, which needs no headings."""
    return "".join(f"- {term}: {' '.join(text.split())}\n" for term, text in rows)
