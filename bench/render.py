"""Renders the figures of any benchmark as Markdown tables."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from statistics import median, mode
from typing import TYPE_CHECKING, NamedTuple

from replicator.units import natural_order

if TYPE_CHECKING:
    from .results import Run

_FEWEST_FOR_MEDIAN = 3


class Cell(NamedTuple):
    """One figure, its place in a table, and the runs that it comes from."""

    table: str
    row: str
    measured: str
    runs: Sequence[Run]
    target: str = ""
    met: bool | None = None
    """None without a target."""
    column: str = "Result"
    repetitions: int = 1
    """The number of measurements that each stored run summarizes."""


def number(value: float | None) -> str:
    """Round a figure for display."""
    if value is None:
        return "-"
    if abs(value) >= 1000:  # noqa: PLR2004
        return f"{value:,.0f}"
    return f"{value:.1f}".removesuffix(".0") if abs(value) >= 10 else f"{value:.3g}"  # noqa: PLR2004


def with_unit(amount: str, unit: str) -> str:
    """Append a unit, which may be empty."""
    return f"{amount}{'' if unit.startswith('%') else ' '}{unit}".strip()


def times(seconds: Sequence[float], digits: int) -> str:
    """Summarize the times of several runs. Fewer than three are listed."""
    if len(seconds) < _FEWEST_FOR_MEDIAN:
        return " and ".join(f"{one:.{digits}f} s" for one in sorted(seconds))
    return f"{median(seconds):.{digits}f} s median, {max(seconds):.{digits}f} s worst"


def _markdown(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> Iterator[str]:
    yield f"| {' | '.join(headings)} |"
    yield f"|---|{'--:|' * (len(headings) - 1)}"
    for row in rows:
        yield f"| {' | '.join(row)} |"


def print_table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
    """Print figures that are not stored, each row as soon as it is measured."""
    for line in _markdown(headings, rows):
        print(line, flush=True)
    print()


def _grouped(cells: Iterable[Cell], key: Callable[[Cell], str]) -> dict[str, list[Cell]]:
    groups: dict[str, list[Cell]] = {}
    for cell in cells:
        groups.setdefault(key(cell), []).append(cell)
    return groups


def _distinct(values: Iterable[str] | Iterable[int]) -> str:
    return " or ".join(sorted(set(map(str, values)), key=natural_order))


def _result(row: Sequence[Cell], column: str) -> str:
    for cell in row:
        if cell.column == column:
            return cell.measured + (" (**missed**)" if cell.met is False else "")
    return "-"


def _target(row: Sequence[Cell]) -> str:
    """Give a row's most common target, followed by those of the columns that differ."""
    usual = mode(cell.target for cell in row)
    others = [cell for cell in row if cell.target != usual]
    if others and not usual:
        return "; ".join(f'{cell.target}, only for "{cell.column}"' for cell in others)
    if others and not any(cell.target for cell in others):
        return f"{usual}, except for " + " and ".join(f'"{cell.column}"' for cell in others)
    named = [f"{cell.column}: {cell.target or 'none'}" for cell in others]
    return f"{usual} ({'; '.join(named)})" if others else usual


def _run_count(row: Sequence[Cell]) -> str:
    return _distinct(len(cell.runs) * cell.repetitions for cell in row)


def _release(row: Sequence[Cell]) -> str:
    return _distinct(run["about"]["release"] for cell in row for run in cell.runs)


def _conditions(cells: Sequence[Cell]) -> Iterator[str]:
    records = [run["about"] for cell in cells for run in cell.runs]
    machines = _distinct("{cpu}, {cores} cores".format_map(one["machine"]) for one in records)
    yield f"Machine: {machines}."
    if loads := [load for one in records for load in one.get("load", ())]:
        yield f"Load average: {min(loads):g} to {max(loads):g}."
    if versions := _distinct(one["kubernetes"] for one in records if "kubernetes" in one):
        yield f"Kubernetes: {versions}."
    pythons = (one["versions"]["python"] for one in records if "versions" in one)
    if releases := _distinct(python.rpartition(".")[0] for python in pythons):
        yield f"Python: {releases}."


def _table(cells: Sequence[Cell]) -> str:
    """Render one table. What all its rows share goes into a caption instead of a column."""
    by_label = _grouped(cells, lambda cell: cell.row)
    rows, columns, caption = by_label.values(), {"Measurement": list(by_label)}, []
    for column in _grouped(cells, lambda cell: cell.column):
        columns[column] = [_result(row, column) for row in rows]
    if any(cell.target for cell in cells):
        columns["Target"] = [_target(row) for row in rows]
    for heading, describe in (("Runs", _run_count), ("Release", _release)):
        values = [describe(row) for row in rows]
        if len(set(values)) == 1:
            caption.append(f"{heading}: {values[0]}.")
        else:
            columns[heading] = values
    lines = _markdown(list(columns), zip(*columns.values(), strict=True))
    return "\n".join([*lines, "", " ".join([*caption, *_conditions(cells)])])


def tables(cells: Iterable[Cell]) -> dict[str, str]:
    """Return each table's text by its name. Rows and columns are in the order of the cells."""
    return {name: _table(own) for name, own in _grouped(cells, lambda cell: cell.table).items()}


def text(cells: Iterable[Cell]) -> str:
    """Return all tables, each under its name."""
    return "\n\n".join(f"## {name}\n\n{table}" for name, table in tables(cells).items())
