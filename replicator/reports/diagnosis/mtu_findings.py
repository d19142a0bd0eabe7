"""Derives findings from the MTU tests in a status document."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from replicator.reports.diagnosis.finding import Facts, Finding, Symptom
from replicator.units import moment

if TYPE_CHECKING:
    from replicator.formats.mtu import MtuResult
    from replicator.formats.status import Status


def black_hole(row: MtuResult) -> str:
    """Describe an MTU black hole: which packet size is dropped, and which gets through."""
    passes = f"those of {row['passes']} bytes" if row["passes"] else "small ones"
    return f"packets of {row['size']} bytes are dropped silently, while {passes} pass"


def mtu_cure(passes: int | None) -> str:
    """Return advice for an MTU black hole. ``passes`` is a packet size that gets through."""
    mtu = f"an MTU of {passes}" if passes else "its MTU"
    return f"clamp the TCP MSS on the tunnel to fit {mtu}, or let its ICMP too-big messages through"


def of_mtu(status: Status) -> Iterator[Finding]:
    """Report the MTU black holes on the paths to other clusters' agents and pods."""
    for row in status.get("mtu") or []:
        if row["result"] != "black_hole":
            continue
        name = row["cluster"]
        since = moment(int(row["since"]))
        cure = mtu_cure(row["passes"])
        facts = Facts(str(name), int(row["since"]))
        if row["path"] == "link":
            message = f"peer {name}: MTU black hole since {since}: full-size packets between the "
            message += "agents are dropped silently; replication continues with small packets, "
            message += "but large requests on that path hang"
            yield Symptom("link_mtu", message, cure, about=name, facts=facts)
        else:
            node = f" on node {row['node']}" if row["node"] else ""
            message = f"cluster {name}: MTU black hole since {since}: {black_hole(row)} "
            message += f"(tested at {row['address']}{node}), so large requests to its pods hang"
            yield Symptom("path_mtu", message, cure, about=name, facts=facts)


def untested_mtu(status: Status) -> Iterator[Finding]:
    """Yield a notice for each reason why the path MTU to some clusters could not be tested."""
    rows = status.get("mtu") or []
    reported = {row["cluster"] for row in rows if row["result"] == "black_hole"}
    clusters: dict[tuple[str, str], list[str]] = {}
    for row in rows:
        if row["result"] in {"unknown", "outbound_ok"} and row["cluster"] not in reported:
            clusters.setdefault((row["result"], row["detail"]), []).append(row["cluster"])
    for (result, detail), names in clusters.items():
        everywhere = len(names) == len(status.get("clusters") or []) - 1
        where = "other clusters" if everywhere else ", ".join(names)
        way = "reach" if result == "unknown" else "return from"
        message = f"cannot tell whether full-size packets {way} the pods of {where}: {detail}"
        yield Finding("path_mtu_unknown", message)
