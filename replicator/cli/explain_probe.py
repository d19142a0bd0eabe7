"""The output and exit status of ``replicator explain --probe``."""

from collections import Counter
from itertools import groupby
from operator import itemgetter
from typing import TYPE_CHECKING

from replicator.address import TcpAddress
from replicator.cli.console import tables as c
from replicator.cli.console.output import Format, say, show_rows
from replicator.errors import CheckFailedError
from replicator.formats import Json
from replicator.reports.diagnosis.mtu_findings import black_hole, mtu_cure
from replicator.reports.diagnosis.probe_findings import NODE_PORT_HINT

if TYPE_CHECKING:
    from replicator.formats.explain_probe import ProbeReport, ProbeResult
    from replicator.formats.mtu import MtuResult


_ACCEPTED = "accepted"
_ZONES = (
    c.field("CLUSTER", "cluster"),
    c.field("ZONE", "zone"),
    c.field("CONNECTED", "connected", right=True),
    c.field("SLOWEST", "slowest", c.milliseconds, right=True),
    c.field("FAILURES", "failures"),
)
_CAUSES = {
    "timeout": "timed out",
    "refused": "connection refused",
    "no_route": "no route to host",
    "local_error": "the agent could not open a socket",
}


def _cause(result: ProbeResult) -> str:
    return _CAUSES.get(result["result"], str(result["result"]))


def _zone_rows(results: list[ProbeResult]) -> list[Json]:
    rows = []
    for (cluster, zone), group in groupby(results, key=itemgetter("cluster", "zone")):
        zone_results = list(group)
        rtts = [result["rtt_ms"] or 0.0 for result in zone_results if result["result"] == _ACCEPTED]
        failures = Counter(
            _cause(result) for result in zone_results if result["result"] != _ACCEPTED
        )
        rows.append(
            {
                "cluster": cluster,
                "zone": zone,
                "connected": f"{len(rtts)}/{len(zone_results)}",
                "slowest": max(rtts, default=None),
                "failures": ", ".join(f"{cause} ({count})" for cause, count in failures.items()),
            }
        )
    return rows


def _mtu_line(test: MtuResult) -> str:
    start = f"MTU to {test['cluster']}:"
    size = test["size"]
    if test["result"] == "black_hole":
        node = f" on node {test['node']}" if test["node"] else ""
        sizes = black_hole(test)
        return f"{start} black hole at {test['address']}{node}: {sizes}."
    if test["result"] == "ok":
        return f"{start} full-size packets ({size} bytes) pass in both directions."
    if test["result"] == "outbound_ok":
        arrive = f"full-size packets ({size} bytes) arrive"
        return f"{start} {arrive}; cannot tell whether they return: {test['detail']}."
    return f"{start} cannot tell whether full-size packets pass: {test['detail']}."


def show_probes(report: ProbeReport, output: Format) -> None:
    """Print the results by zone, each failure, the MTU tests, and what was skipped."""
    say("")
    if report["results"]:
        say("TCP connections from the agent:")
        show_rows(_ZONES, _zone_rows(report["results"]), output)
    for result in report["results"]:
        if result["result"] != _ACCEPTED:
            target = TcpAddress(result["address"], result["port"])
            node = f" on node {result['node']}" if result["node"] else ""
            say(f"Failed in {result['cluster']}: {target}{node}: {_cause(result)}.")
    for line in dict.fromkeys(map(_mtu_line, report.get("mtu") or [])):
        say(line)
    for skip in report["skipped"]:
        say(f"Skipped in {skip['cluster']}: {skip['message']}.")


def check_probes(report: ProbeReport, subject: str, *, kubernetes: bool = True) -> None:
    """Raise :class:`CheckFailedError` for a failed connection, a black hole or no attempt."""
    results = report["results"]
    if not results:
        cure = "see the skipped endpoints in the output"
        if not report["skipped"]:
            cure = "only remote endpoints are probed; export the service from another cluster"
        raise CheckFailedError(
            f"nothing was probed for {subject}", cure=cure, code="nothing_probed"
        )
    if failed := [result for result in results if result["result"] != _ACCEPTED]:
        clusters = ", ".join(sorted({result["cluster"] for result in failed}))
        message = f"{len(failed)} of {len(results)} connections failed, in {clusters}"
        cure = "check routes, firewalls and network policies, which must also admit the agent"
        if kubernetes:
            cure += "; if the pod networks are not connected, set source.advertise to nodes in "
            cure += "the remote cluster"
        if all(result["result"] == "refused" for result in failed):
            cure = "check the Service's targetPort there, and on which port and address the pods "
            cure += "listen; a firewall or policy may also reject connections"
        if kubernetes:
            cure += f"; {NODE_PORT_HINT}"
        raise CheckFailedError(message, cure=cure, code="probe_failed")
    if holes := [test for test in report.get("mtu") or [] if test["result"] == "black_hole"]:
        clusters = ", ".join(sorted({hole["cluster"] for hole in holes}))
        cure = mtu_cure(min(hole["passes"] or 0 for hole in holes))
        message = f"the path to {clusters} has an MTU black hole, so large requests hang"
        raise CheckFailedError(message, cure=cure, code="path_mtu")
