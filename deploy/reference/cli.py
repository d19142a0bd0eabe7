"""Generates the command reference from the CLI's help."""

import re
from collections import Counter
from collections.abc import Iterator
from itertools import chain
from textwrap import dedent
from typing import Any

from typer import Context
from typer.main import get_command

from deploy.reference.markdown import code, definitions, prose
from replicator.cli.main import build

_COMMON = 5
"""An option that this many commands share is described only once."""


def _leaves(context: Context) -> Iterator[Context]:
    """Yield the context of every command that is not a group, in the order of the help."""
    command: Any = context.command
    if not hasattr(command, "list_commands"):
        yield context
        return
    for name in command.list_commands(context):
        _, inner, _ = command.resolve_command(context, [name])
        yield from _leaves(Context(inner, info_name=name, parent=context))


def _help(context: Context) -> Iterator[str]:
    """Render a command's usage, description and epilog."""
    command = context.command
    usage = " ".join((context.command_path, *command.collect_usage_pieces(context)))
    yield f"{code(usage)}\n"
    for paragraph in f"{command.help}\n\n{command.epilog or ''}".strip().split("\n\n"):
        if paragraph.startswith("\b"):  # Click's marker for preformatted text.
            yield f"```text\n{dedent(paragraph[1:]).strip()}\n```\n"
        else:
            yield f"{prose(paragraph)}\n"


def _arguments(context: Context) -> list[tuple[str, str]]:
    """Return a table row for each visible argument and option except ``--help``."""
    rows = []
    for parameter in context.command.get_params(context):
        if parameter.name != "help" and (record := parameter.get_help_record(context)):
            name, description = record
            if parameter.param_type_name == "argument":
                name = parameter.metavar or name
            rows.append((code(name), prose(description)))
    return list(dict.fromkeys(rows))


def commands() -> str:
    root = Context(get_command(build()), info_name="replicator")
    arguments = {context: _arguments(context) for context in _leaves(root)}
    common = {
        row: flag[0]
        for row, uses in Counter(chain.from_iterable(arguments.values())).items()
        if uses >= _COMMON and (flag := re.search(r"--[\w-]+", row[0]))
    }
    parts = [*_help(root), definitions(_arguments(root))]
    parts += ["## Common options\n", definitions(common)]
    for context, rows in arguments.items():
        parts += [f"## {context.command_path.partition(' ')[2]}\n", *_help(context)]
        if own := [row for row in rows if row not in common]:
            parts.append(definitions(own))
        if shared := [code(common[row]) for row in rows if row in common]:
            parts.append(f"[Common options](#common-options): {', '.join(shared)}\n")
    return "\n".join(parts)
