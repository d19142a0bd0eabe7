"""Describes a changed value in one table cell, for ``diff`` and ``history``."""

import json
from collections.abc import Iterator

from replicator.cli.console import tables as c

_CONDITIONS = ("ready", "serving", "terminating")


def value_text(kind: str, value: object, other: object) -> str:
    """Summarize an element's value, with the fields in which it differs from ``other``."""
    if not isinstance(value, dict) or kind == "element":
        return json.dumps(value, sort_keys=True)
    words = []
    fields = dict(value)
    other = other if isinstance(other, dict) else value
    if kind == "endpoint" and "ready" in value:
        words.append(c.state(value))
        if c.state(value) != c.state(other):
            fields |= {name: other.get(name) for name in _CONDITIONS}
    elif kind == "decision" and "setting" in value:
        until = f" until {c.moment(value['until'])}" if value.get("until") else ""
        is_repeated = other != value and other.get("setting") == value["setting"]
        when = f" at {c.moment(value.get('at'))}" if is_repeated else ""
        return f"{value['setting']} by {value.get('by')}{when}{until}"
    return ", ".join([*words, *_differences(fields, other)]) or "present"


def _differences(value: c.Row, other: c.Row) -> Iterator[str]:
    for name in sorted({*value, *other}):
        mine, theirs = value.get(name), other.get(name)
        if isinstance(mine, dict) and isinstance(theirs, dict):
            yield from _differences(mine, theirs)
        elif mine != theirs:
            yield f"{name} {json.dumps(mine) if isinstance(mine, list | dict) else c.text(mine)}"
