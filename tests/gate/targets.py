"""Compares the failover times that the tests have measured with their targets."""

import sys
from collections.abc import Iterable
from math import nextafter

from bench.outage_report import cells_of_tests
from bench.render import Cell
from tests.gate.journal import Result


def report_misses(results: Iterable[tuple[str, Result]]) -> bool:
    """Print each missed target, and return whether all times are below twice their target."""
    acceptable = True
    for test, result in results:
        for run in result.figures if result.outcome == "passed" else ():
            if (cell := _judge(run, run["worst"])).met:
                continue
            sys.stdout.write(f"Missed: {cell.row}: {cell.measured}; target: {cell.target}\n")
            if not _judge(run, run["worst"] and nextafter(2 * run["worst"], 0)).met:
                sys.stdout.write(f"  This fails the check. After a fix, run --again {test}\n")
                acceptable = False
    return acceptable


def _judge(run: dict, worst: float | None) -> Cell:
    return next(cells_of_tests({run["about"]["scenario"]: [run | {"worst": worst}]}))
