"""Renders the Kubernetes benchmark page from stored results."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from bench.report import Results, conditions, markdown, number, overview, section

_INTRODUCTION = """# Kubernetes benchmarks

These figures come from real API servers. They end at the EndpointSlice and exclude kube-proxy.
For replication alone, see [Benchmarks](benchmarks.md).
"""
_HEADLINES = {
    "kubernetes.latency.over_delay.p99": "An endpoint change, beyond the network delay, p99",
    "writes.1000.agent.failover.seconds": "Failover of 1,000 services at once",
    "writes.1000.agent.drain.seconds": "Drain of 1,000 services",
    "slices.40000.peak_mebibytes": "Peak memory with 40,000 imported endpoints",
}
_METHOD = """Two agents run against two API servers, each with its own etcd and an audit log, and
without kubelets. A relay delays traffic between the agents. One process watches both API servers
and takes all timestamps.

The page is generated from [the raw results](benchmarks-kubernetes.json). The benchmarks need the
same programs as `make e2e`.
"""
PARTS = {
    "kubernetes": (
        "Endpoint updates",
        """Twenty services receive a total of 20 endpoint replacements per second for 30 s. Added
        latency runs from the watch event in the exporting cluster to the watch event for the
        imported slice, minus the one-way network delay. Readiness changes, replacements and the
        rollout (200 endpoints per second) use one service with 10,000 endpoints.""",
    ),
    "writes": (
        "Mass failover, drain and initial sync",
        """Each global Service has ten remote endpoints. A mass failover makes the local endpoints
        of all services unready and lasts until the last service has ready remote endpoints. The
        baseline, "bare writes", is a plain client with the agent's service account. It repeats the
        agent's one write per service, 16 at a time, plus the writes that cause a failover. During
        the initial sync, other services change up to 20 times per second; their "live" latency
        excludes the network delay. Each figure is a median over runs on fresh clusters: 5 runs with
        1,000 services and 3 with 2,000.""",
    ),
    "nodeports": (
        "Node ports",
        """An agent with `source.advertise: nodes` starts in a cluster whose global Services have
        ten pods each, on ten of 100 nodes. Publishing lasts from its first companion until the
        other agent holds every endpoint, and includes the 1.5 s that it waits for kube-proxy. The
        baseline creates the same companions with the agent's service account, 16 at a time. The
        companions' slices exist in advance, so neither time includes the EndpointSlice controller.
        These times are the mean of two runs, or the median of more. A changed pod becomes unready
        or ready in the slices of both its Service and the companion. Its node has other ready pods,
        so nothing is replicated. The agent's idle CPU use is subtracted. The agent reads only the
        two changed slices at either size.""",
    ),
    "slices": (
        "Memory for imported EndpointSlices",
        """This part uses one agent and one API server. The agent joins ten clusters and writes all
        their endpoints, 20 per slice. [Sizing](../operations/sizing.md) describes the method.""",
    ),
}
"""The title and method of each part on this page."""
_PHASES = {"failover": "Mass failover", "drain": "Drain", "sync": "Initial sync"}


def _ranges(found: Results) -> Iterator[str]:
    """Render the lowest and highest ratio of the single runs."""
    rows = [
        [f"{int(size):,} services", *(_range(one["ratios"], phase) for phase in _PHASES)]
        for size, one in found.items()
    ]
    yield from markdown(("Range of the ratios", *_PHASES.values()), rows)
    yield ""


def _range(runs: Sequence[Results], phase: str) -> str:
    ratios = [run[phase] for run in runs]
    return f"{number(min(ratios))} to {number(max(ratios))}"


def page(results: Results) -> str:
    lines = [_INTRODUCTION, *overview(results, _HEADLINES, PARTS)]
    for part, (title, method) in PARTS.items():
        lines += section(results, part, title, method)
        if part == "kubernetes" and (found := results["rows"].get(part)):
            versions = f"Kubernetes {found['kubernetes']} and etcd {found['etcd']}"
            lines.append(f"The run used {versions}, {number(found['one_way_ms'])} ms apart.\n")
        if part == "writes" and (found := results["rows"].get(part)):
            lines += _ranges(found)
            lines.append("See also the [CPU time of a drain](footprint.md#cpu-time-of-a-drain).\n")
    return "\n".join([*lines, *conditions(results, _METHOD)])
