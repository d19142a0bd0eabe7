"""Splits a change of a Service into safe steps for its node companion. No I/O.

A pod keeps listening when its Service drops a port, so other clusters can follow at their own pace.
For the same reason, a companion keeps a removed port or IP family for :data:`CLOSING_SECONDS`.
Additions are separate steps, because a quota or a webhook may refuse them, and the open ports must
follow the Service regardless.

After a change of the selector or backend, the old pods stay in an EndpointSlice of the companion
for 20 s.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from clusters.model import Manifest, Port
from replicator.dataplane.companions.index import ServicePort, ports_of, shape_of
from replicator.dataplane.companions.planner import Template, with_node_ports

CLOSING_SECONDS = 5.0
"""Allows for replication, the importers' writes and their kube-proxy's sync period."""
_NO_PODS = "replicator.dev/ports", "closed"
"""The selector label that closes a companion's last ports. A Service cannot be without ports, and
a deleted companion could not be created again while a Node is public."""


class Step(NamedTuple):
    """One state of a node companion."""

    template: Template
    ports: Sequence[ServicePort]
    opens: bool = False
    """Whether it opens a node port, or an open one in another IP family."""


def is_closed(companion: Manifest) -> bool:
    """Return whether a companion selects no pods, because its Service has none of its ports."""
    return _NO_PODS in shape_of(companion).selector


def open_ports(observed: Manifest | None) -> list[ServicePort]:
    """Return the ports of a companion that have a node port."""
    return [port for port in ports_of(observed or {}) if port.node_port]


def successors(
    ports: Sequence[ServicePort], observed: Manifest | None
) -> Iterator[tuple[ServicePort, ServicePort]]:
    """Pair each open port of a companion with the one of ``ports`` that has its node port."""
    by_number = {(port.node_port, port.protocol): port for port in ports}
    for old in open_ports(observed):
        if (new := by_number.get((old.node_port, old.protocol))) is not None:
            yield old, new


def published_ports(template: Template, observed: Manifest | None) -> dict[tuple[str, str], Port]:
    """Return the open ports that the Service lists, by their name and protocol in the companion."""
    wanted = with_node_ports(template.exported_ports, open_ports(observed))
    return {
        (old.name, old.protocol): Port(new.name, new.node_port, new.protocol, new.app_protocol)
        for old, new in successors(wanted, observed)
    }


class Closing:
    """Times the ports and IP families that one companion has and its Service does not."""

    def __init__(self, wake_at: Callable[[float], None]) -> None:
        """``wake_at`` receives each time at which the companion must be planned again."""
        self._wake_at = wake_at
        self._until: dict[object, float] = {}

    def __bool__(self) -> bool:
        return bool(self._until)

    def still_open(self, removed: Sequence[object], now: float) -> set[object]:
        """Replace the removed items, and return those that other clusters may still use."""
        if any(number not in self._until for number in removed):
            self._wake_at(now + CLOSING_SECONDS)
        self._until = {number: self._until.get(number, now + CLOSING_SECONDS) for number in removed}
        return {number for number, until in self._until.items() if now < until}


def steps(template: Template, observed: Manifest, closing: Closing, now: float) -> Iterator[Step]:
    """Yield the states through which a companion with open ports reaches ``template``."""
    shape = shape_of(observed)
    pods = template.pods
    wanted = with_node_ports(template.exported_ports, open_ports(observed))
    kept = [port for port in wanted if port.node_port]
    staying = {old for old, _ in successors(kept, observed)}
    removed = {
        (port.node_port, port.protocol): port
        for port in open_ports(observed)
        if port not in staying
    }
    # The primary family is immutable, and a new companion would interrupt the other family.
    unused = [family for family in shape.families[1:] if family not in pods.families]
    in_use = closing.still_open([] if is_closed(observed) else [*removed, *unused], now)
    leaving = [_beside(wanted, port) for number, port in removed.items() if number in in_use]
    families = tuple(
        family for family in shape.families if family not in unused or family in in_use
    )

    current = template._replace(pods=pods._replace(families=families))
    if kept or leaving:
        yield Step(current, _joined(kept, leaving))
    else:
        closed = current.pods._replace(selector=tuple(sorted((*pods.selector, _NO_PODS))))
        yield Step(template._replace(pods=closed), open_ports(observed))
    if added := tuple(family for family in pods.families if family not in families):
        current = template._replace(pods=pods._replace(families=families + added))
        if kept:
            yield Step(current, _joined(kept, leaving), opens=True)
    if len(kept) < len(wanted):
        yield Step(current, _joined(wanted, leaving), opens=True)


def _joined(ports: Sequence[ServicePort], leaving: Sequence[ServicePort]) -> list[ServicePort]:
    """Append the ``leaving`` ports. A port can be unnamed only if it is the only one."""
    named = (port._replace(name=port.name or "unnamed") for port in ports)
    return [*named, *leaving] if leaving else list(ports)


def _beside(wanted: Sequence[ServicePort], port: ServicePort) -> ServicePort:
    """Give a removed port a name and a number that are valid in a Service with ``wanted``."""
    if any(port.name in ("", other.name or "unnamed") for other in wanted):
        port = port._replace(name=f"closing-{port.node_port}-{port.protocol.lower()}")
    if any((other.port, other.protocol) == (port.port, port.protocol) for other in wanted):
        port = port._replace(port=port.node_port)
    return port
