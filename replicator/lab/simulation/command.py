"""``replicator simulate``: run seeded schedules of faults in virtual time."""

import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from typing import Any, TextIO

import click

from replicator.cli.console.options import PATH, NumberRange, output_option
from replicator.cli.console.output import SummaryFormat, emit, read_file, say, table, write_file
from replicator.errors import CheckFailedError, InputError
from replicator.lab.simulation.plan import Plan, Shape, faults_of, load, make_plan, numbers_of
from replicator.lab.simulation.run import Cut, SimulationReport, command_of, run, shrunk

_SUMS = ("events", "checks", "frames", "bytes", "commits", "agent_starts", "simulated_seconds")


def _seeds(text: str | None, seed: int) -> range:
    if text is None:
        return range(seed, seed + 1)
    first, dots, last = text.partition("..")
    try:
        seeds = range(int(first), int(last if dots else first) + 1)
    except ValueError as error:
        message = f"{text!r} is not a range of seeds"
        raise InputError(message, cure="write it as 1..100") from error
    if not seeds:
        message = f"{text!r} is an empty range of seeds"
        raise InputError(message, cure="write the smaller number first")
    return seeds


def _traced(plan: Plan, path: Path | None) -> SimulationReport:
    if path is None:
        return run(plan)
    with ExitStack() as stack:
        try:
            file: TextIO = stack.enter_context(path.open("w", encoding="utf-8", newline="\n"))
        except OSError as error:
            message = f"{path} cannot be written ({error.strerror})"
            raise InputError(message, cure="choose a writable path") from error
        return run(plan, lambda line: print(line, file=file))


class _Search:
    """Runs seeds and accumulates their results."""

    def __init__(self, shape: Shape, cut: Cut, *, shrink: bool) -> None:
        self._shape = shape
        self._cut = cut
        self._shrink = shrink
        self.sums: Counter[str] = Counter()
        self.runs = 0
        self.failed: list[dict[str, Any]] = []
        self.last: dict[str, Any] = {}
        self.plan: Plan | None = None
        """The last failing plan, after shrinking."""

    def count(self, report: SimulationReport) -> dict[str, Any]:
        """Add a report to the totals and return its JSON document."""
        document: dict[str, Any] = report.document()
        self.runs += 1
        self.sums.update({name: document[name] for name in _SUMS})
        self.last = document
        if report.found is not None:
            self.failed.append(document)
            self.plan = report.plan
        return document

    def seed(self, seed: int, trace: Path | None) -> None:
        """Run one seed, and shrink its plan if it fails."""
        report = _traced(self._cut.apply(make_plan(seed, self._shape)), trace)
        document = self.count(report)
        if report.found is None:
            return
        cut = self._cut
        if self._shrink:
            cut, violation = shrunk(seed, self._shape, cut, report.found)
            document["shrunk"] = {"rule": violation.rule, "detail": violation.detail}
        self.plan = cut.apply(make_plan(seed, self._shape))
        document["steps_left"] = [str(step) for step in self.plan.steps]
        document["replay"] = command_of(seed, self._shape, cut)

    def document(self) -> dict[str, Any]:
        shown = [self.last] if self.runs == 1 else self.failed
        totals = {name: round(self.sums[name], 3) for name in _SUMS}
        return {
            "runs": self.runs,
            "failed": len(self.failed),
            "totals": totals,
            "reports": shown,
        }

    def show(self, spent: float) -> None:
        """Print the results. ``spent`` is the CPU time in seconds."""
        for document in self.failed:
            violation = document["violation"]
            say(f"seed {document['seed']}: property {violation['rule']}: {violation['detail']}")
            for line in document.get("steps_left", []):
                say(f"  {line}")
            if "replay" in document:
                say(f"  replay: {document['replay']}")
        rows = [[name.replace("_", " "), f"{self.sums[name]:,.0f}"] for name in _SUMS]
        speed = self.sums["simulated_seconds"] / spent if spent else 0.0
        if self.runs == 1:
            rows.append(["copies per receiver", f"{self.last['copies_per_receiver']:.3f}"])
        rows.append(["CPU seconds", f"{spent:.2f}"])
        rows.append(["simulated seconds per CPU second", f"{speed:.1f}"])
        table(["runs", str(self.runs)], rows, right=(1,))
        say(f"{len(self.failed)} of {self.runs} runs violated a property")


def _only(only: str | None, drop: str | None, plan: Plan) -> tuple[int, ...] | None:
    if only is None and drop is None:
        return None
    there = range(len(plan.steps))
    kept = list(there) if only is None else numbers_of("" if only == "none" else only)
    dropped = set(numbers_of(drop or ""))
    return tuple(number for number in kept if number not in dropped and number in there)


@click.command()
@click.option(
    "--seed",
    type=click.IntRange(min=0),
    default=1,
    metavar="N",
    help="Random seed of the schedule.",
)
@click.option("--seeds", metavar="A..B", help="Run an inclusive range of seeds.")
@click.option(
    "--regions",
    type=click.IntRange(min=2, max=500),
    default=5,
    metavar="N",
    help="Number of regions.",
)
@click.option(
    "--seconds",
    type=NumberRange(min=0.1, max=1e6),
    default=60.0,
    metavar="N",
    help="Virtual seconds until all faults are repaired.",
)
@click.option(
    "--steps",
    type=click.IntRange(min=0, max=100_000),
    metavar="N",
    help="Number of changes and faults. Disables churn.",
)
@click.option(
    "--churn",
    type=NumberRange(min=0, max=1000),
    default=Shape().churn,
    metavar="N",
    help="Changes per second in each region.",
)
@click.option(
    "--faults",
    default="all",
    metavar="LIST",
    help="Faults: all, none, or a list such as crash,oneway.",
)
@click.option("--only", metavar="N,N-N", help="Run only these steps.")
@click.option("--drop", metavar="N,N-N", help="Skip these steps.")
@click.option(
    "--without", default="", show_default=False, metavar="REGION,...", help="Remove these regions."
)
@click.option(
    "--until",
    type=NumberRange(min=0),
    metavar="N",
    help="Repair faults at this time, keeping the same steps.",
)
@click.option(
    "--jitter",
    type=NumberRange(min=0, max=60),
    metavar="N",
    help="Maximum extra link delay in seconds.",
)
@click.option("--same-version", is_flag=True, help="Start all regions on the current version.")
@click.option("--plan", type=PATH, metavar="FILE", help="Run a saved plan.")
@click.option(
    "--save", type=PATH, metavar="FILE", help="Save the plan, after shrinking if it fails."
)
@click.option("--trace", type=PATH, metavar="FILE", help="Write every event of the run.")
@click.option("--shrink/--no-shrink", default=True, help="Minimize failing plans.")
@output_option(SummaryFormat.TABLE)
def simulate(  # noqa: PLR0913 - one argument per option
    *,
    seed: int,
    seeds: str | None,
    regions: int,
    seconds: float,
    steps: int | None,
    churn: float,
    faults: str,
    only: str | None,
    drop: str | None,
    without: str,
    until: float | None,
    jitter: float | None,
    same_version: bool,
    plan: Path | None,
    save: Path | None,
    trace: Path | None,
    shrink: bool,
    output: SummaryFormat,
) -> None:
    """Simulate faults in virtual time and check replication and routing.

    Exits with 0 if all properties hold. On a violation, shrinks the schedule, prints a command that
    replays it, and exits with 1.
    """
    chosen = _seeds(seeds, seed)
    if trace is not None and (len(chosen) > 1 and plan is None):
        raise InputError("--trace requires a single run", cure="use --seed instead of --seeds")
    shape = Shape(regions, seconds, steps, churn, faults_of(faults))
    first = make_plan(chosen[0], shape)
    cut = Cut(
        only=_only(only, drop, first),
        without=tuple(filter(None, without.split(","))),
        until=until,
        jitter=jitter,
        same_version=same_version,
    )
    search = _Search(shape, cut, shrink=shrink)
    began = time.process_time()
    if plan is None:
        for number in chosen:
            search.seed(number, trace)
    else:
        search.count(_traced(load(read_file(str(plan)).decode("utf-8", "replace")), trace))
    if save is not None:
        write_file(save, (search.plan or cut.apply(first)).dump())
    if output is SummaryFormat.JSON:
        emit(search.document())
    else:
        search.show(time.process_time() - began)
    if search.failed:
        message = f"{len(search.failed)} of {search.runs} runs violated a property"
        raise CheckFailedError(message if output is SummaryFormat.JSON else "")
