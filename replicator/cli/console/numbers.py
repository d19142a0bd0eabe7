"""Parsers for numeric arguments that users often write with a unit."""

from contextlib import suppress
from math import inf

import click

from replicator.units import parse_duration

_MINUTE = 60
_SHORTEST_INTERVAL = 0.01
_ALL = 100


def percentage(text: str) -> int:
    """Parse ``25`` or ``25%``."""
    with suppress(ValueError):
        if 0 <= (value := int(str(text).removesuffix("%"))) <= _ALL:
            return value
    raise click.BadParameter("use a whole number from 0 to 100, such as 25 or 25%")


def seconds(text: str) -> float:
    """Parse an interval such as ``2`` or ``500ms`` into seconds."""
    with suppress(ValueError):
        if _SHORTEST_INTERVAL <= (value := _duration(text, 1)) < inf:
            return value
    raise click.BadParameter("use at least 0.01 seconds, such as 2, 2s or 500ms")


def minutes(text: str) -> float:
    """Parse a period such as ``10`` or ``1h`` into minutes."""
    with suppress(ValueError):
        if 1 <= (value := _duration(text, _MINUTE) / _MINUTE) < inf:
            return value
    raise click.BadParameter("use at least one minute, such as 10, 10m or 1h")


def _duration(text: str, unit: int) -> float:
    """Return the seconds in a duration, or in a bare number of ``unit`` seconds."""
    try:
        return float(text) * unit
    except ValueError:
        return parse_duration(text)
