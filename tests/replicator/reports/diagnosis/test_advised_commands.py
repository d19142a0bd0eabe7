"""Each ``replicator`` command that a finding can quote parses with the real parser."""

import ast
import re
from contextlib import suppress
from pathlib import Path

import pytest
from click.exceptions import Exit, UsageError

from tests.replicator.cli.parsing import parse

ROOT = Path(__file__).parents[4]
WITHOUT_FINDINGS = {"cli", "formats", "lab", "offline", "caveats.py"}
NOT_COMMANDS = {
    "replicator --context NAME COMMAND",
    "replicator init",  # Named as the origin of files.
    "replicator x --operator DIR",  # The verb is computed.
    "replicator xx",  # Likewise. tests/integration/test_advice.py runs each form.
}


def texts(node):
    """Yield the strings other than docstrings, with ``x`` for each interpolated value."""
    if isinstance(node, ast.JoinedStr):
        yield "".join(part.value if isinstance(part, ast.Constant) else "x" for part in node.values)
    elif isinstance(node, ast.Constant):
        yield str(node.value)
    elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        for child in ast.iter_child_nodes(node):
            yield from texts(child)


def quoted_commands():
    for path in (*ROOT.glob("replicator/**/*.py"), *ROOT.glob("clusters/**/*.py")):
        source = path.read_text("utf-8")
        if "replicator " in source and WITHOUT_FINDINGS.isdisjoint(path.relative_to(ROOT).parts):
            for text in texts(ast.parse(source)):
                yield from re.findall(r"(?:`|see |run:? )(replicator [^`;,]+)", text)


@pytest.mark.extended
def test_each_quoted_command_has_valid_options_and_its_required_arguments():
    commands = set(quoted_commands())
    assert commands > NOT_COMMANDS | {"replicator forget x"}
    for command in sorted(commands - NOT_COMMANDS):
        try:
            with suppress(Exit):  # --help
                parse(command)
        except UsageError as error:
            pytest.fail(f"`{command}`: {error!r}")
