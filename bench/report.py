"""Renders raw benchmark results as a terminal table and as a page of the manual."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import permutations
from typing import Any

from bench import misses, plots
from bench.sightings import spread
from bench.targets import FIGURES, look_up
from replicator.lab.harness.relay import REGIONS, one_way_ms

Results = Mapping[str, Any]
Rows = Sequence[Sequence[str]]

HEADINGS = ("Measurement", "Result", "Target", "Status")
_AMONG = ("cpu_ms_per_change", "ms per change"), ("quiet_percent", "% of a core when idle")
_PERCENTILES = ("p50", "p90", "p99", "max")
_NETWORKS = {
    "relay": "A TCP relay delays the links, which rules out Serf (UDP) and packet counts.",
    "namespaces": "Each region is a network namespace, and packets between them are delayed.",
}
_INTRODUCTION = """# Benchmarks

These benchmarks measure replication without Kubernetes; see also the
[Kubernetes benchmarks](benchmarks-kubernetes.md).
"""
_HEADLINES = {
    "delay.ratio.etcd.at_1.p50": "Median latency to five regions at 1 change/s, relative to etcd",
    "sustained.replicator.per_second": "Throughput to five regions",
    "regions.among.20.quiet_percent": "Idle agent among 20 clusters, without probes",
    "scale.plain.1000000.peak_mebibytes": "Peak memory with 1,000,000 endpoints",
    "xds.p99_ms": "Update of 200 xDS streams, p99",
}
_METHOD = """Agents are real processes with mutual TLS 1.3 and journals on disk.

The page is generated from [the raw results](benchmarks.json). `make bench` runs every part in about
22 minutes, and `make bench ARGS=--quick` runs a short selection. The comparisons need etcd. Serf
and the byte and packet counts need root and iproute2; Serf also needs Go.
[Failover at production size](fleet.md) gives the cost of probes.
"""
_COSTS = """CPU is per change and member. Bytes and packets are per change, to all other regions,
minus the rate of an idle period. Rarer traffic, such as the links' MTU tests, counts for the turn
in which it occurs, so the figures at 1 change/s vary most.
"""
_UNSEEN = """A change is *unseen* if some region's watch never reported it. Replicator transfers
state: at 20 changes/s each service is overwritten every 250 ms, so a longer stall delivers only the
newer state. Such a change is *superseded*, and its latency lasts until its successor arrives. Any
other unseen change is *lost*; if Replicator loses one, the benchmark fails.
"""
PARTS = {
    "delay": (
        "Replication latency",
        """Five regions have round-trip times typical of a public cloud. A change is a renamed
        manifest on tmpfs that replaces one endpoint for Replicator, a put of a few bytes through
        the HTTP gateway for etcd (leader in us-east-1, mutual TLS) and a user event for Serf.
        Latency lasts until watches in all other regions report the change. The systems run
        together and take turns receiving changes. Rates are per region. *Added latency* is the
        latency to one region minus the one-way network delay.""",
    ),
    "sustained": (
        "Sustained throughput",
        """One of five agents changes its 20,000 endpoints as fast as it can, and the clock stops
        when all others have the last change. Five etcd members with the same network delays then
        receive 256 concurrent puts.""",
    ),
    "regions": (
        "Number of clusters",
        """The CPU use of an agent is measured in clustersets of 2 to 20 clusters. Idle cost grows
        with the clusterset, because each cluster signs and distributes a new head every 10 s. A
        size is left out if its idle agents saturate both cores.""",
    ),
    "scale": (
        "Joining a clusterset",
        """An empty agent receives, verifies and stores 1,000,000 endpoints from ten clusters over
        mutual TLS. It writes no EndpointSlices. Heartbeats are due every 2 s and probes every
        0.5 s. [Sizing](../operations/sizing.md) describes the method.""",
    ),
    "xds": (
        "xDS updates",
        """The time runs from renaming a manifest in the agent's source directory until a client
        receives the update. Each stream has its own connection.""",
    ),
    "shedding": (
        "Load shedding",
        """A listener with a fixed reading of CPU use receives 5,000 abandoned TLS handshakes
        from 32 loopback addresses, 20 at a time. Meanwhile a configured peer connects 1,000 times,
        without retries. Clients and listener share one event loop.""",
    ),
}
"""The title and method of each part on this page."""


def number(value: float | None) -> str:
    """Round a figure for display."""
    if value is None:
        return "-"
    if abs(value) >= 1000:  # noqa: PLR2004
        return f"{value:,.0f}"
    return f"{value:.1f}".removesuffix(".0") if abs(value) >= 10 else f"{value:.3g}"  # noqa: PLR2004


def figures(results: Results, part: str) -> Iterator[list[str]]:
    """Return a table row for each figure of a part that has a result or a target."""
    for figure in FIGURES:
        value = look_up(results["rows"], figure.path)
        if figure.part == part and (value, figure.target) != (None, None):
            result = "-" if value is None else f"{number(value)} {figure.unit}".strip()
            target = "" if figure.target is None else f"<= {number(figure.target)} {figure.unit}"
            runs = [*results.get("runs", {}).get(part, ()), {"commit": _commit(results, part)}]
            result, clean = misses.with_kept(figure.label, runs, result, met=True)
            yield [figure.label, result, target, figure.verdict(value) if clean else "missed"]


def _commit(results: Results, part: str) -> str:
    return (results["taken"].get(part, {}).get("commit") or "unknown")[:8]


def missed_runs(results: Results) -> Iterator[tuple[str, misses.Run]]:
    """Yield the parts of one measurement that missed a target, each with its record."""
    for part, run in results["taken"].items():
        rows = figures(results, part)
        if missed := {label: result for label, result, _, status in rows if status == "missed"}:
            yield part, {"commit": _commit(results, part), "date": run["date"], "missed": missed}


def table(headings: Sequence[str], rows: Rows) -> Iterator[str]:
    """Render a text table with the first column left-aligned and the others right-aligned."""
    widths = [max(map(len, column)) for column in zip(headings, *rows, strict=True)]
    for row in (headings, *rows):
        cells = [
            cell.rjust(width) if place else cell.ljust(width)
            for place, (cell, width) in enumerate(zip(row, widths, strict=True))
        ]
        yield "  ".join(cells).rstrip()


def markdown(headings: Sequence[str], rows: Rows) -> Iterator[str]:
    """Render a Markdown table."""
    yield f"| {' | '.join(headings)} |"
    yield f"|{'|'.join(['---', *['--:'] * (len(headings) - 1)])}|"
    for row in rows:
        yield f"| {' | '.join(row)} |"


def _version(run: Results) -> str:
    changed = " with uncommitted changes" if run["uncommitted_files"] else ""
    commit = f" (commit {run['commit'][:7]}{changed})" if run["commit"] else ""
    return f"version {run['version']}{commit}"


def _run_count(results: Results, path: str) -> int:
    """Count the runs behind a headline. Only those of ``writes`` are repeated."""
    part, size, *_ = path.split(".")
    return len(results["rows"][part][size]["ratios"]) if part == "writes" else 1


def overview(
    results: Results, headlines: Mapping[str, str], parts: Mapping[str, tuple[str, str]]
) -> Iterator[str]:
    """Render a page's opening table. ``headlines`` has the label of each figure, by its path."""
    rows, by_path = [], {figure.path: figure for figure in FIGURES}
    for path, label in headlines.items():
        if (value := look_up(results["rows"], path)) is not None:
            figure = by_path[path]
            title, _ = parts[figure.part]
            link = f"[{label}](#{title.lower().replace(',', '').replace(' ', '-')})"
            runs, version = _run_count(results, path), _version(results["taken"][figure.part])
            rows.append([link, f"{number(value)} {figure.unit}", str(runs), version])
    yield from markdown(("Measurement", "Result", "Runs", "Measured on"), rows)
    yield ""


def section(results: Results, part: str, title: str, method: str) -> Iterator[str]:
    """Render a part's method, measured version and figures."""
    yield f"## {title}\n\n{' '.join(method.split())}\n"
    if run := results["taken"].get(part):
        quick = " --quick" if run["quick"] else ""
        yield f"Measured on {_version(run)} with `python -m bench {part}{quick} --docs`."
        yield from results["rows"][part].get("skipped", ())
    else:
        yield f"No result is stored. Run `python -m bench {part} --docs`."
    yield ""
    if rows := list(figures(results, part)):
        columns = len(HEADINGS) if any(target for _, _, target, _ in rows) else 2
        yield from markdown(HEADINGS[:columns], [row[:columns] for row in rows])
        yield ""


def _machines(results: Results) -> Iterator[str]:
    parts: dict[str, list[str]] = {}
    for part, run in results["taken"].items():
        machine = run["machine"]
        memory = (machine["memory_bytes"] or 0) / 2**30
        hardware = f"{machine['cpu']}, {machine['cores']} cores, {memory:.1f} GiB"
        software = f"Linux {machine['kernel']}, Python {run['versions']['python']}"
        parts.setdefault(f"{hardware}, {software}", []).append(part)
    return (f"- {machine}: {', '.join(names)}" for machine, names in parts.items())


def conditions(results: Results, method: str) -> Iterator[str]:
    """Render the method that all parts share, their machines and the misses."""
    yield f"## Method\n\n{method}"
    yield "All processes of a benchmark, including the one that measures, share two cores."
    yield "The raw results also record library versions and the machine's load during each part.\n"
    yield from _machines(results)
    yield f"\n{misses.section(results)}"


def summary(results: Results) -> str:
    """Render the results of a run for the terminal."""
    lines = []
    for part, run in results["taken"].items():
        before, after = run["load"]
        load = f"load {before} to {after}, {run['stolen']:.0%} CPU steal"
        lines.append(f"{part}: {_version(run)}, {load}")
        lines += table(HEADINGS, list(figures(results, part)))
        if part == "delay":
            lines += ["", *table(*_systems(results["rows"][part]))]
        lines += [*results["rows"][part].get("skipped", ()), ""]
    return "\n".join([*lines, *_machines(results)])


def _unseen(run: Results) -> str:
    count = f"{run['not_seen_everywhere']} of {run['changes']}"
    if not run["not_seen_everywhere"]:
        return count
    if "lost" not in run:
        return f"{count} (cause not recorded)"
    return f"{count} ({run['superseded']} superseded, {run['lost']} lost)"


def _network_alone() -> Results:
    """Return the spread of the delay from each region to its farthest region, in milliseconds."""
    return spread([max(one_way_ms(here, to) for to in REGIONS if to != here) for here in REGIONS])


def _systems(found: Results) -> tuple[Sequence[str], Rows]:
    """Return the headings and rows that compare the systems at each rate."""
    alone = _network_alone()
    rows = [["Network delay alone", *(number(alone[part]) for part in _PERCENTILES), *"----"]]
    rows += [
        [
            f"{name}, {rate.removeprefix('at_')}/s",
            *(number(run["everywhere_ms"][part]) for part in _PERCENTILES),
            number(run["cpu_ms_per_change_and_member"]),
            *(number(run["wire"].get(unit)) for unit in ("bytes", "packets")),
            _unseen(run),
        ]
        for name, rates in found["systems"].items()
        for rate, run in sorted(rates.items(), key=lambda item: len(item[0]))
        if rate.startswith("at_")
    ]
    latencies = (f"{part} ms" for part in _PERCENTILES)
    return ("System", *latencies, "CPU ms", "Bytes", "Packets", "Unseen"), rows


def _causes(systems: Results) -> Iterator[str]:
    """Explain the latencies relative to etcd with figures of the same run."""
    if "etcd" not in systems:
        return
    share = _network_alone()["p50"] / systems["etcd"]["at_1"]["everywhere_ms"]["p50"]
    yield f"The network delay alone is {share:.2f} of etcd's median at 1 change/s; the rest is"
    yield "mostly the journal commit and CPU time."
    if busy := systems["replicator"].get("at_20"):
        cores = busy["cpu_ms_per_change_and_member"] / 1e3 * 20 * len(REGIONS) ** 2
        yield f"At 20 changes/s the five agents together need {cores:.1f} cores, and changes queue"
        yield "as that nears the benchmark's two."
    yield ""


def _delay(found: Results) -> Iterator[str]:
    yield from _causes(found["systems"])
    yield _NETWORKS[found["network"]]
    yield _COSTS
    yield from markdown(*_systems(found))
    yield ""
    yield _UNSEEN


def pictures(results: Results) -> dict[str, str]:
    """Return the SVG plots by file name."""
    rows, made = results["rows"], dict[str, str]()
    if "delay" in rows:
        systems = {
            name: {f"{one['from']} to {one['to']}": one["p50"] for one in found["at_1"]["pairs"]}
            for name, found in rows["delay"]["systems"].items()
        }
        pairs = {
            f"{here} to {there}": [
                one_way_ms(here, there),
                *(found.get(f"{here} to {there}", 0.0) for found in systems.values()),
            ]
            for here, there in permutations(REGIONS, 2)
        }
        title = "Median latency in ms at 1 change/s per region"
        made["benchmarks-delay.svg"] = plots.bars(title, ("one-way delay", *systems), pairs)
    if "regions" in rows:
        title = "CPU of an agent, by the number of regions"
        among = rows["regions"]["among"]
        curves = {label: _curve(among, key) for key, label in _AMONG}
        made["benchmarks-regions.svg"] = plots.lines(title, curves)
    return made


def _curve(found: Results, key: str) -> list[tuple[float, float]]:
    """Return the points of one figure, sorted by problem size."""
    return [(float(size), one[key]) for size, one in sorted(found.items(), key=_size)]


def _size(item: tuple[str, Any]) -> int:
    return int(item[0])


def page(results: Results) -> str:
    lines, plotted = [_INTRODUCTION, *overview(results, _HEADLINES, PARTS)], pictures(results)
    for part, (title, method) in PARTS.items():
        lines += section(results, part, title, method)
        if part == "delay" and part in results["rows"]:
            lines += _delay(results["rows"][part])
        if (file := f"benchmarks-{part}.svg") in plotted:
            lines.append(f"![{title}]({file})\n")
    return "\n".join([*lines, *conditions(results, _METHOD)])
