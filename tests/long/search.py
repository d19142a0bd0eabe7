"""Runs a block of seeds and totals the results."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from typing import Any

from replicator.lab.simulation.plan import Plan, Shape, make_plan
from replicator.lab.simulation.run import Cut, Found, SimulationReport, command_of, run, shrunk
from tests.long.code import Code
from tests.long.ledger import TOTALS, Run
from tests.long.shapes import shape_of


def _replay(seed: int, shape: Shape, found: Found) -> dict[str, Any]:
    cut, small = shrunk(seed, shape, Cut(), found)
    replay = command_of(seed, shape, cut)
    return {"seed": seed, "rule": small.rule, "detail": small.detail, "replay": replay}


def run_block(
    seeds: range,
    code: Code,
    runner: Callable[[Plan], SimulationReport] = run,
    small: Callable[[int, Shape, Found], dict[str, Any]] = _replay,
) -> Run:
    """Run one block to completion."""
    spent = time.process_time()
    totals, faults = Counter[str](), Counter[str]()
    violations = []
    for seed in seeds:
        plan = make_plan(seed, shape_of(seed))
        report = runner(plan)
        totals.update({name: getattr(report, name) for name in TOTALS})
        faults.update(step.kind for step in plan.steps)
        faults["data-path outage"] += len(plan.routing.outages) if plan.routing else 0
        if report.found is not None:
            violations.append(small(seed, shape_of(seed), report.found))
    return Run(
        first=seeds.start,
        last=seeds.stop - 1,
        code=code.code,
        commit=code.commit,
        cpu_seconds=round(time.process_time() - spent, 1),
        totals=dict(totals),
        faults=dict(sorted(faults.items())),
        violations=tuple(violations),
    )
