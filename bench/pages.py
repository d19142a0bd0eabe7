"""Writes the recorded results into the manual: ``python -m bench.pages``.

Only the plots, and the text between ``<!-- table: NAME -->`` and ``<!-- end -->``, are generated.
"""

import argparse
import re
from pathlib import Path

from . import outage_report, render, report
from .fleet import report as fleet_report
from .results import RECORDED, Results

DOCS = Path(__file__).parents[1] / "docs" / "results"
_TABLE = re.compile(r"(<!-- table: (\S+) -->).*?(<!-- end -->)", re.DOTALL)
_DIAGNOSTIC = {
    *("floor-cpu", "interfaces", "kubernetes", "large-faults", "nodeports"),
    *("rollout", "stress", "stress-memory", "sustained", "xds"),
}
"""Tables on which no page relies. Their benchmark prints them, but the manual omits them."""
_DIAGNOSTIC_ROWS = re.compile(
    "at nice -19|Timer lag|Longest (loop iteration|garbage collection|exporter step)"
    "|A pod in reserve dies: probes|CPU for probing, relative|live p99 during the sync"
)
"""The same holds for these rows, unless they miss a target."""
_MINOR_COLUMNS = {("comparison-503", "Failed or took over 0.45 s")}
"""These columns say little beside their neighbours."""
_EARLIER_RELEASE = "Baseline"
"""The manual also omits the columns of another release that was measured in turn."""


def add_options(parser: argparse.ArgumentParser, default: str) -> None:
    """Add ``--out`` and ``--docs``, which both set the directory ``out``."""
    add = parser.add_mutually_exclusive_group().add_argument
    add("--out", type=Path, default=Path(default), help="for raw results (default: %(default)s)")
    add("--docs", dest="out", action="store_const", const=RECORDED, help="update the manual")


def _is_shown(cell: render.Cell) -> bool:
    if cell.table in _DIAGNOSTIC or cell.column.startswith(_EARLIER_RELEASE):
        return False
    is_minor = _DIAGNOSTIC_ROWS.search(cell.row) or (cell.table, cell.column) in _MINOR_COLUMNS
    return not is_minor or cell.met is False


def files() -> dict[Path, str]:
    """Return the pages and plots as the recorded results require them."""
    parts, outages, fleets = (
        Results(RECORDED, one.NAME).runs for one in (report, outage_report, fleet_report)
    )
    cells = [*report.cells(parts), *outage_report.cells(outages), *fleet_report.cells(fleets)]
    cells += outage_report.cells_of_tests(Results(RECORDED, outage_report.FROM_TESTS).runs)
    tables = render.tables(filter(_is_shown, cells))
    pages = {path: path.read_text(encoding="utf-8") for path in DOCS.glob("*.md")}
    marked = {found[2] for page in pages.values() for found in _TABLE.finditer(page)}
    if unmatched := marked ^ tables.keys():
        raise LookupError(f"these tables need results and a marker in {DOCS}: {sorted(unmatched)}")

    def filled(found: re.Match[str]) -> str:
        return f"{found[1]}\n\n{tables[found[2]]}\n\n{found[3]}"

    return {path: _TABLE.sub(filled, page) for path, page in pages.items()} | {
        DOCS / "benchmarks-delay.svg": report.plot(parts),
        DOCS / "failover.svg": outage_report.plot(outages),
    }


def update(out: Path) -> None:
    """Rewrite the manual if ``out`` is the directory of the recorded results."""
    if out.resolve() == RECORDED.resolve():
        for path, text in files().items():
            path.write_text(text, encoding="utf-8")


if __name__ == "__main__":
    update(RECORDED)
