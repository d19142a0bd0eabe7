"""Turns the slices of a node companion into one endpoint per node, incrementally. No I/O.

The companion's own slices are the input, because kube-proxy programs the node ports from them and
they can lag behind those of the exported Service. kube-proxy lags too, so a node that starts to
serve is published only after :data:`SETTLE_SECONDS`, and so is a new port. A node that stops is
published at once, unless it can still forward connections while its successors settle.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from math import inf
from typing import NamedTuple

from clusters.addresses import IPV4, IPV6
from clusters.model import Edit, Endpoint, Endpoints, Manifest, Port
from clusters.reading.objects import SortKey, Unusable, order_of, read_conditions, read_ports
from clusters.reading.pod_addresses import entries_of
from replicator.dataplane.companions.handover import Forwarded
from replicator.dataplane.companions.nodes import Node

SETTLE_SECONDS = 1.5
"""kube-proxy's default ``minSyncPeriod`` is 1 s."""

NodePorts = Mapping[tuple[str, str], Port]
"""The ports to publish, by their name and protocol in the companion."""
_Place = tuple[str, str]
"""A node's name and an IP family."""


class _State(NamedTuple):
    """A pod's conditions, ordered from worst to best."""

    ready: bool
    serving: bool
    staying: bool


_Pods = Counter[tuple[tuple[Port, ...], _State]]


def _forwards(endpoint: Endpoint) -> bool:
    """Whether kube-proxy forwards connections to the best pod of this node."""
    return endpoint.ready or (endpoint.serving and endpoint.terminating)


def _pods_of(manifest: Manifest) -> tuple[dict[_Place, _Pods], Forwarded]:
    ports = read_ports(manifest.get("ports"), "", [])
    family = str(manifest.get("addressType"))
    counted = Counter[tuple[str, tuple[bool, bool, bool]]]()
    usable = list[tuple[str, str]]()
    if ports:
        for address, entry in entries_of(manifest):
            if isinstance(node := entry.get("nodeName"), str):
                try:
                    ready, serving, terminating = read_conditions(entry.get("conditions"))
                except Unusable:
                    continue
                counted[node, (ready, serving, terminating)] += 1
                if ready or (serving and terminating):
                    usable.append((address, node))
    pods_by_place: dict[_Place, _Pods] = {}
    for (node, (ready, serving, terminating)), count in counted.items():
        state = _State(ready, serving, not terminating)
        pods_by_place.setdefault((node, family), Counter())[ports or (), state] = count
    return pods_by_place, Forwarded(family, ports or (), usable)


class NodeEndpoints:
    """The endpoints of one node companion. The work for a changed slice is bounded by its size."""

    def __init__(self, nodes: Mapping[str, Node]) -> None:
        """``nodes`` is a live view; report its changes to :meth:`nodes_changed`."""
        self._nodes = nodes
        self._slices: dict[str, dict[_Place, _Pods]] = {}
        self.forwarded: dict[str, Forwarded] = {}
        """By the name of the slice."""
        self._pods: dict[_Place, _Pods] = {}
        self.pod_ports = Counter[tuple[Port, ...]]()
        """The port sets of the pods, as keys."""
        self._address_of: dict[_Place, str] = {}
        self._places: dict[str, set[_Place]] = {}
        """By address. A new Node can have the address of one that is not yet deleted."""
        self.unplaced: set[_Place] = set()
        """The nodes that have pods of an IP family, but no address of that family."""
        self._ports: NodePorts = {}
        self._opening: dict[tuple[int | None, str], float] = {}
        """When each new node port has settled, by number and protocol."""
        self._families: Collection[str] = ()
        self._dirty: set[str] = set()
        self._held: dict[str, float] = {}
        self._settling: dict[str, float] = {}
        self._published: dict[str, list[Endpoint]] = {}
        self._order: list[SortKey] = []
        self._endpoints = Endpoints()
        self._ready: dict[bool, set[str]] = {False: set(), True: set()}
        """The addresses that are published as ready, by whether they are IPv6."""

    @property
    def has_slices(self) -> bool:
        """Whether Kubernetes has written any slice for the companion."""
        return bool(self._slices)

    @property
    def due(self) -> float:
        """When :meth:`endpoints` changes without new input."""
        times = (*self._settling.values(), *self._held.values(), *self._opening.values())
        return min(times, default=inf)

    def slice_changed(self, name: str, manifest: Manifest | None) -> bool:
        """Store a slice, or remove it if ``manifest`` is None. Return whether a node changed."""
        before, after = self._slices.pop(name, {}), dict[_Place, _Pods]()
        self.forwarded.pop(name, None)
        if manifest is not None:
            after, self.forwarded[name] = _pods_of(manifest)
            self._slices[name] = after
        changed = False
        for place in before.keys() | after.keys():
            old, new = before.get(place) or Counter(), after.get(place) or Counter()
            if old.items() == new.items():
                continue
            former = self._pods.pop(place, None) or Counter()
            if pods := former + new - old:
                self._pods[place] = pods
            if pods.keys() != former.keys():
                self.pod_ports += Counter(ports for ports, _ in pods)
                self.pod_ports -= Counter(ports for ports, _ in former)
                self._locate(place)
                changed = True
        return changed

    def nodes_changed(self, names: Collection[str]) -> bool:
        """Note that these Nodes changed. Return whether any of them has a pod."""
        places = [place for place in self._pods if place[0] in names]
        for place in places:
            self._locate(place)
        return bool(places)

    def _locate(self, place: _Place) -> None:
        self.unplaced.discard(place)
        if (former := self._address_of.pop(place, None)) is not None:
            self._dirty.add(former)
            self._places[former].remove(place)
            if not self._places[former]:
                del self._places[former]
        if place not in self._pods or (node := self._nodes.get(place[0])) is None:
            return
        if (address := node.addresses.get(place[1])) is None:
            self.unplaced.add(place)
            return
        self._address_of[place] = address
        self._places.setdefault(address, set()).add(place)
        self._dirty.add(address)

    def endpoints(
        self,
        ports: NodePorts,
        now: float,
        settle: float = SETTLE_SECONDS,
        *,
        families: Collection[str] = (),
        handed_over: Collection[str] = (),
    ) -> Endpoints:
        """Return the endpoints to publish, as an edit of the previous result.

        ``families`` restricts the IP families. The nodes in ``handed_over`` keep forwarding to
        their former pods.
        """
        ports = self._settled_ports(ports, now, settle)
        if (ports, families) != (self._ports, self._families):
            self._ports = ports
            self._families = families
            self._dirty.update(self._places)
        due = (address for address, at in self._settling.items() if at <= now)
        wanted = {address: self._wanted(address) for address in sorted({*self._dirty, *due})}
        self._dirty = set()
        edits = list[Edit]()
        served = [ipv6 for ipv6, addresses in self._ready.items() if addresses]
        held = self._held
        self._held = {}
        # Gains come first, because they decide whether a former node is still needed.
        for address in sorted(
            wanted, key=lambda candidate: not any(endpoint.ready for endpoint in wanted[candidate])
        ):
            if self._is_settling(address, wanted[address], now, settle):
                continue
            until = self._handover_end(address, wanted[address], handed_over)
            if now < (until := min(until, held.get(address, inf))):
                self._held[address] = until
            if address in self._held or self._stands_in(address, wanted[address]):
                self._dirty.add(address)
            else:
                edits += self._publish(address, wanted[address])
        for ipv6 in served:
            if not self._ready[ipv6]:
                edits += self._cut_settling_short(ipv6=ipv6)
        self._endpoints = self._endpoints.edited(edits)
        return self._endpoints

    def _settled_ports(self, ports: NodePorts, now: float, settle: float) -> NodePorts:
        """Leave out new ports, and add the former names of ports, which slices may still have."""
        former = {key: (port.port, port.protocol) for key, port in self._ports.items()}
        current = {(port.port, port.protocol): port for port in ports.values()}
        new = current.keys() - former.values()
        if len(new) == len(current):
            new = set()  # No port stays, so the nodes settle instead.
        opening = {number: self._opening.get(number, now + settle) for number in new}
        self._opening = {number: at for number, at in opening.items() if now < at}
        return {key: current[number] for key, number in former.items() if number in current} | {
            key: port
            for key, port in ports.items()
            if (port.port, port.protocol) not in self._opening
        }

    def _wanted(self, address: str) -> list[Endpoint]:
        """Give each port the conditions of its best pod. Pods can lack a named target port."""
        if self._families and (IPV6 if ":" in address else IPV4) not in self._families:
            return []
        best: dict[Port, tuple[_State, str]] = {}
        for place in self._places.get(address, ()):
            for ports, state in self._pods[place]:
                for port in filter(
                    None,
                    (self._ports.get((pod_port.name, pod_port.protocol)) for pod_port in ports),
                ):
                    best[port] = max((state, place[0]), best.get(port, (state, place[0])))
        groups: dict[tuple[_State, str], list[Port]] = {}
        for port in sorted(best, key=Port.sort_key):
            groups.setdefault(best[port], []).append(port)
        return [
            Endpoint(address, tuple(ports), *state[:2], not state.staying, None, zone, node)
            for (state, node), ports in groups.items()
            for zone in [self._nodes[node].zone]
        ]

    def _is_settling(self, address: str, wanted: list[Endpoint], now: float, settle: float) -> bool:
        served = any(map(_forwards, self._published.get(address, ())))
        starts = not served and any(map(_forwards, wanted))
        if starts and now < self._settling.setdefault(address, now + settle):
            return True
        self._settling.pop(address, None)
        return False

    def _handover_end(self, address: str, wanted: list[Endpoint], nodes: Collection[str]) -> float:
        """Return until when a node that has lost its ready pods to a handover may stay ready."""
        ipv6 = ":" in address
        if address not in self._ready[ipv6] or any(endpoint.ready for endpoint in wanted):
            return -inf
        if self._published[address][0].node not in nodes:
            return -inf
        return max(
            (at for settling, at in self._settling.items() if (":" in settling) == ipv6),
            default=-inf,
        )

    def _cut_settling_short(self, *, ipv6: bool) -> Iterable[Edit]:
        """Publish the successors of the last ready node. They may work, and nothing else does."""
        edits = list[Edit]()
        for address in sorted(settling for settling in self._settling if (":" in settling) == ipv6):
            del self._settling[address]
            edits += self._publish(address, self._wanted(address))
        return edits

    def _stands_in(self, address: str, wanted: list[Endpoint]) -> bool:
        """Whether the last ready node stays ready, because its successor is still settling.

        Otherwise, moving a single replica to another node would look like an outage.
        """
        ipv6 = ":" in address
        return (
            self._ready[ipv6] == {address}
            and any(map(_forwards, wanted))
            and not any(endpoint.ready for endpoint in wanted)
            and any((":" in other) == ipv6 for other in self._settling)
        )

    def _publish(self, address: str, wanted: list[Endpoint]) -> Iterable[Edit]:
        published = self._published.get(address, [])
        edits = list[Edit]()
        if wanted == published:
            return edits
        for endpoint in self._published.pop(address, ()):
            index = bisect_left(self._order, order_of(endpoint))
            del self._order[index]
            edits.append((index, None))
        for endpoint in wanted:
            index = bisect_left(self._order, order := order_of(endpoint))
            self._order.insert(index, order)
            edits.append((index, endpoint))
        if wanted:
            self._published[address] = wanted
        ready = self._ready[":" in address]
        (ready.add if any(endpoint.ready for endpoint in wanted) else ready.discard)(address)
        return edits
