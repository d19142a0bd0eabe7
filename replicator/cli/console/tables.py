"""Column definitions and cell formats for the CLI's tables.

Unknown values appear as a dash, and durations include their unit. The caller escapes the cells.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from ipaddress import ip_address
from itertools import groupby
from typing import Any

from clusters.runtime.fairness import in_turns, namespace_of
from replicator import units

Row = Mapping[str, Any]
NONE = "-"
_KIB = 1024
_NANOTIME_DIGITS = 19


@dataclass(frozen=True, slots=True)
class Column:
    """A table column. ``wide`` columns appear only with ``-o wide``."""

    title: str
    cell: Callable[[Row], str]
    wide: bool = False
    right: bool = False
    spare: bool = False
    prose: bool = False


def spare(column: Column) -> Column:
    """Leave a column to ``-o wide`` if the terminal is too narrow for its table."""
    return replace(column, spare=True)


def prose(column: Column) -> Column:
    """Print a column's text below each row if the terminal is too narrow for its table."""
    return replace(column, prose=True)


def text(value: object) -> str:
    """Format a value: a dash if it is empty, yes or no for a boolean."""
    if value is None or value == "":
        return NONE
    if isinstance(value, bool):
        return "yes" if value else "no"
    return str(value)


def seconds(value: float | None) -> str:
    """Format a duration in suitable units."""
    return NONE if value is None else units.spoken(value)


def milliseconds(value: float | None) -> str:
    """Format milliseconds, with one decimal below ten."""
    if value is None:
        return NONE
    return f"{value:.1f} ms" if abs(value) < 10 else f"{value:.0f} ms"  # noqa: PLR2004 - one digit gets a decimal


def until(row: Row) -> str:
    """Format a decision's expiry, or why it has ended."""
    ends = row.get("ends")
    if row.get("replaced"):
        return "certificate invalid" if row.get("lapsed") else "replaced"
    if row.get("kind") in {"evacuate", "close-connections"} and not row.get("holds"):
        return "ended"  # it ends with its drain, usually before its own expiry
    if ends is None:
        return "-"
    return moment(ends) if row.get("holds") else f"expired {moment(ends)}"


def moment(value: object) -> str:
    """Format Unix nanoseconds as a UTC time; leave other values unchanged."""
    digits = text(value)
    if not (digits.isascii() and digits.isdigit() and len(digits) <= _NANOTIME_DIGITS):
        return digits
    return units.moment(int(digits))


def size(value: int | None) -> str:
    """Format bytes in binary units."""
    if value is None:
        return NONE
    amount = float(value)
    unit = "B"
    for larger in ("KiB", "MiB", "GiB", "TiB"):
        if amount < _KIB:
            break
        amount = amount / _KIB
        unit = larger
    return f"{amount:.0f} B" if unit == "B" else f"{amount:.1f} {unit}"


def ports(value: Sequence[Mapping[str, Any]] | None) -> str:
    """Format ports as ``http:8080/TCP,metrics:9090/TCP``; ``*`` for all ports."""
    if value is None:
        return "*"
    shown = []
    for port in value:
        name = f"{port.get('name')}:" if port.get("name") else ""
        number = NONE if port.get("port") is None else port["port"]
        shown.append(f"{name}{number}/{port.get('protocol')}")
    return ",".join(shown)


def state(item: Row) -> str:
    """Format an endpoint's conditions, omitting those that readiness implies."""
    words = ["ready" if item.get("ready") else "not ready"]
    if item.get("serving") and not item.get("ready"):
        words.append("serving")
    if item.get("terminating"):
        words.append("terminating")
    return ", ".join(words)


def tag_cluster(item: Row) -> str:
    """Return the cluster name from an endpoint's tag."""
    return text(str(item.get("tag") or "").rpartition(":")[0])


def cells(
    columns: Sequence[Column], rows: Sequence[Row], *, wide: bool
) -> tuple[list[Column], list[list[str]]]:
    """Return the visible columns and each row's cells in them."""
    shown = [column for column in columns if wide or not column.wide]
    return shown, [[column.cell(row) for column in shown] for row in rows]


def field(
    title: str,
    key: str,
    form: Callable[[Any], str] = text,
    *,
    wide: bool = False,
    right: bool | None = None,
) -> Column:
    """Define a column for a key (``a.b`` if nested). Formatted values are right-aligned."""
    first, _, second = key.partition(".")

    def cell(row: Row) -> str:
        value = row.get(first)
        if second:
            value = value.get(second) if isinstance(value, Mapping) else None
        return form(value)

    align_right = form is not text if right is None else right
    return Column(title, cell, wide=wide, right=align_right)


def _link(row: Row) -> str:
    if row.get("self"):
        return "self"
    peer = row.get("peer")
    return NONE if peer is None else text(peer.get("state")).replace("_", " ")


def _digest(row: Row) -> str:
    peer = row.get("peer")
    equal = None if peer is None else peer.get("digest_equal")
    return NONE if equal is None else "equal" if equal else "differs"


CLUSTERS: tuple[Column, ...] = (
    field("CLUSTER", "cluster"),
    field("REGION", "region", wide=True),
    Column("STATE", lambda row: "self" if row.get("self") else text(row.get("state"))),
    field("LAST HEARD", "staleness_seconds", seconds),
    field("POLICY", "policy", wide=True),
    spare(field("ELEMENTS", "elements", right=True)),
    field("HIDDEN", "addresses_hidden", wide=True, right=True),
    field("TOMBSTONES", "tombstones", wide=True, right=True),
    spare(field("SERVICES", "services", right=True)),
    spare(field("P50", "convergence_ms.p50", milliseconds)),
    spare(field("P99", "convergence_ms.p99", milliseconds)),
    field("MAX", "convergence_ms.max", milliseconds, wide=True),
    field("VIA", "via"),
    spare(field("HEAD AGE", "head_age_seconds", seconds)),
    field("CLOCK", "clock_offset_ms", milliseconds, wide=True),
    field("EPOCH", "head.epoch", wide=True, right=True),
    field("STAMP", "head.stamp", wide=True),
    Column("ROOT", lambda row: text(str((row.get("head") or {}).get("root", ""))[:12]), wide=True),
)

PEERS: tuple[Column, ...] = (
    field("PEER", "cluster"),
    Column("STATE", lambda row: text(row.get("state")).replace("_", " ")),
    spare(field("FOR", "connected_seconds", seconds)),
    field("RTT", "rtt_ms", milliseconds),
    field("LAST BEAT", "last_beat_age_seconds", seconds),
    Column("DIGEST", lambda row: _digest({"peer": row})),
    spare(field("IN TRANSIT", "in_transit.seconds", seconds)),
    spare(field("CLOCK", "clock_offset_ms", milliseconds)),
    prose(Column("ERROR", lambda row: text((row.get("last_error") or {}).get("message")))),
    field("DIALLED", "dialled", wide=True),
    field("SENT", "bytes_sent", size, wide=True),
    field("RECEIVED", "bytes_received", size, wide=True),
    field("INSTANCE", "instance", wide=True),
    field("SOFTWARE", "software", wide=True),
    field("URL", "url", wide=True),
)

STATUS: tuple[Column, ...] = (
    *(column for column in CLUSTERS if not column.wide and column.title != "HEAD AGE"),
    Column("LINK", _link),
    spare(field("RTT", "peer.rtt_ms", milliseconds)),
    spare(Column("DIGEST", _digest)),
    field("PATH", "path"),
    *(
        replace(column, wide=True)
        for column in CLUSTERS
        if column.wide or column.title == "HEAD AGE"
    ),
)
"""Columns for :func:`status_rows`."""

ROUTE: tuple[Column, ...] = (
    field("CLUSTER", "cluster"),
    field("STATE", "state"),
    field("PATH", "path"),
    Column("READY", lambda row: f"{row['ready']}/{row['endpoints']}", right=True),
    field("IN USE", "in_use", right=True),
    prose(field("REASON", "message")),
)

SERVICES: tuple[Column, ...] = (
    field("NAMESPACE", "namespace"),
    field("SERVICE", "service"),
    field("CLUSTER", "cluster"),
    spare(field("EXPORTED", "exported")),
    field("READY", "ready", right=True),
    field("ENDPOINTS", "endpoints", right=True),
)
"""Columns for :func:`service_rows`."""

SHADOW: tuple[Column, ...] = (
    field("NAME", "name"),
    field("ADDRESS", "address"),
    field("PORT", "port"),
    field("ONLY IN", "side"),
    field("FOR", "seconds", seconds),
    prose(field("REASON", "reason")),
)

DECISIONS: tuple[Column, ...] = (
    Column("AT", lambda row: moment(row.get("at"))),
    field("BY", "by"),
    field("KIND", "kind"),
    Column("CLUSTER", lambda row: text(row.get("cluster") or "all")),
    Column("SERVICE", lambda row: text(row.get("service") or "all")),
    field("SETTING", "setting"),
    Column("UNTIL", until),
    prose(field("REASON", "reason")),
    field("ORDER", "order", wide=True, right=True),
)

ENDPOINTS: tuple[Column, ...] = (
    field("NAMESPACE", "namespace"),
    field("SERVICE", "service"),
    Column("CLUSTER", tag_cluster),
    field("ADDRESS", "address"),
    spare(Column("PORTS", lambda row: ports(row.get("ports")))),
    Column("STATE", state),
    field("ZONE", "zone", wide=True),
    field("NODE", "node", wide=True),
    field("POD", "pod", wide=True),
    field("HOSTNAME", "hostname", wide=True),
    field("STAMP", "tag", wide=True),
)


_MAX_DECISIONS = 5


def in_force(decisions: Sequence[Row]) -> list[str]:
    """Describe the first few decisions in force, one per line."""
    effective = [row for row in decisions if row["in_force"]]
    effective = in_turns(effective, lambda row: namespace_of(row["service"] or ""))
    lines = [_decided(row) for row in effective[:_MAX_DECISIONS]]
    left = len(effective) - len(lines)
    return [*lines, f"{left} more, see replicator history"] if left else lines


def _decided(row: Row) -> str:
    subject = " of ".join(filter(None, (row["service"], row["cluster"]))) or "all clusters"
    setting = (
        row["setting"] if row["kind"] in {"member", "drain"} else f"{row['kind']} {row['setting']}"
    )
    ends = f" until {moment(row['ends'])}" if row["ends"] else ""
    return f"{subject} {setting} by {row['by']} since {moment(row['at'])}{ends}"


def path_state(path: Row) -> str:
    """Summarize the probe verdicts on a cluster."""
    zones = [row["zone"] for row in path.get("unreachable_zones") or []]
    nodes = path.get("unreachable_nodes")
    parts = [*zones, units.plural(nodes["count"], "node")] if nodes else zones
    if parts and path["state"] == "reachable":
        return f"reachable except {', '.join(parts)}"
    if loss := path.get("packet_loss"):
        return f"{loss['percent']}% loss"
    return str(path["state"])


def status_rows(
    clusters: Sequence[Row], peers: Sequence[Row], paths: Sequence[Row] = ()
) -> list[Row]:
    """Join clusters with their peer and path. Clusters without replicated state come last."""
    by_name = {peer.get("cluster"): peer for peer in peers}
    rows: list[Row] = [{**row, "peer": by_name.get(row.get("cluster"))} for row in clusters]
    known = {row.get("cluster") for row in clusters}
    states = {path["cluster"]: path_state(path) for path in paths}
    rows += [
        {"cluster": name, "state": "unknown", "peer": by_name.get(name)}
        for name in by_name | states
        if name not in known
    ]
    return [{**row, "path": states.get(row.get("cluster"))} for row in rows]


def endpoint_rows(items: Iterable[Row]) -> Iterator[Row]:
    """Order each service's consecutive endpoints by cluster, and then numerically by address."""

    def order(item: Row) -> tuple[str, int, int]:
        try:
            address = ip_address(item["address"])
        except ValueError:
            return tag_cluster(item), 0, 0
        return tag_cluster(item), address.version, int(address)

    for _, rows in groupby(items, lambda item: (item["namespace"], item["service"])):
        yield from sorted(rows, key=order)


def service_rows(services: Sequence[Row]) -> list[Row]:
    """Return one row per service and cluster."""
    return [
        {"namespace": row.get("namespace"), "service": row.get("service"), **cluster}
        for row in services
        for cluster in row.get("clusters") or []
    ]
