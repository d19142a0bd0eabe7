"""Generates the tables of error codes from their declaration in :mod:`clusters.runtime.codes`."""

import ast
import inspect

from clusters.runtime import codes
from deploy.reference.markdown import code, table

_HEADING = "# ## "
Row = tuple[list[str], str]
"""Codes and the meaning that they share."""


def sections(source: str) -> dict[str, list[Row]]:
    """Parse the source of the declaration into the rows of each section."""
    found: dict[str, list[Row]] = {}
    rows: list[Row] = []
    for line in map(str.strip, source.partition("Code = Literal[")[2].splitlines()):
        if line.startswith(_HEADING):
            rows = found.setdefault(line.removeprefix(_HEADING), [])
        elif line.startswith('"'):
            names, _, meaning = line.partition("#")
            if not meaning.strip():
                raise ValueError(
                    f"clusters/runtime/codes.py: {line} has no meaning; add it as a comment"
                )
            rows.append((ast.literal_eval(f"[{names}]"), meaning.strip()))
    return found


def tables() -> str:
    """Return one table for each section."""
    parts = []
    for heading, rows in sections(inspect.getsource(codes)).items():
        cells = [(", ".join(map(code, names)), meaning) for names, meaning in rows]
        parts.append(f"## {heading}\n\n{table(('Code', 'Meaning'), cells)}")
    return "\n".join(parts)
