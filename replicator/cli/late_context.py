"""Accepts the global option ``--context`` after the command, as kubectl does."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import islice
from typing import Any

from replicator.errors import InputError

_OPTION = "--context"


def with_context_first(
    root: Any,  # noqa: ANN401  Typer's internal type.
    arguments: Sequence[str],
    load: Callable[[str], Any],
) -> list[str]:
    """Move each ``--context`` to the front, except where it is the value of another option.

    ``load(name)`` returns a command, or None if the global option does not apply to it.
    """
    command = root
    words = iter(arguments)
    moved = list[str]()
    rest = list[str]()
    wants_help = False
    for word in words:
        if word == "--":
            rest += word, *words
        elif word.partition("=")[0] == _OPTION:
            moved += [word] if "=" in word else [word, *islice(words, 1)]
        elif word.startswith("-"):
            rest += word, *islice(words, _values_of(command, word))
            wants_help |= word in {"--help", "-h"}
        else:
            rest.append(word)
            inner = getattr(command, "commands", {}).get(word, command)
            if (command := load(word) if command is root else inner) is None:
                return list(arguments)
    if moved[-1:] == [_OPTION]:
        raise InputError(f"{_OPTION} has no value", cure="name a kubectl context")
    return rest if wants_help else [*moved, *rest]


def _values_of(command: Any, option: str) -> int:  # noqa: ANN401  Typer's internal type.
    """Return how many of the following words belong to an option."""
    return sum(
        parameter.nargs
        for parameter in command.params
        if option in parameter.opts and not parameter.is_flag
    )
