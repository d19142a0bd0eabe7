"""The addresses, zones and pod CIDRs of the local Nodes. No I/O."""

from collections.abc import Callable, Collection, Iterable, Iterator
from functools import lru_cache
from ipaddress import ip_address
from typing import NamedTuple

from clusters.addresses import IPV4, IPV6, Networks, canonical, numeric_key
from clusters.errors import AddressError
from clusters.model import Manifest
from clusters.names import text_of
from clusters.runtime.json_values import mapping
from clusters.taints import deliberate_taints

ADDRESS = "replicator.dev/address"
"""On a Node: the addresses to publish instead of its own, at most one per IP family."""
_ZONE = "topology.kubernetes.io/zone"
_EXTERNAL = "ExternalIP"
_INTERNAL = "InternalIP"
_UNANNOTATED = (
    f"it is new and lacks the annotation {ADDRESS}, which most Nodes have or had; annotate it, "
    "with its own address if that is intended"
)
_CONTROL_PLANE = "node-role.kubernetes.io/control-plane"
_PRIVATE = Networks.of(
    ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7")
)


class _Fields(NamedTuple):
    """The parts of a Node that matter here. A heartbeat changes none of them."""

    addresses: tuple[tuple[str, str], ...]
    override: str | None
    zone: str | None
    pod_cidrs: tuple[str, ...]
    uid: str
    is_reserved: bool
    """It belongs to the control plane, and a taint keeps the pods of users off it."""


class Node(NamedTuple):
    """The fields of one Node that published endpoints use."""

    addresses: dict[str, str]
    """The address to publish, by IP family."""
    zone: str | None
    public: str | None
    """An address at which the internet may reach the Node."""
    fault: str | None
    """Why the Node has no address, followed by a semicolon and the fix."""


class Nodes:
    """Indexes the Nodes by name. Each update returns the names whose :class:`Node` changed.

    Once most workers have had the annotation :data:`ADDRESS`, a new Node without it has no address,
    because its own could bypass the VPN. Removing the last such annotation ends that rule.
    """

    def __init__(self, *, external: bool) -> None:
        """With ``external``, a Node's ExternalIP is published instead of its InternalIP."""
        self._type = _EXTERNAL if external else _INTERNAL
        self._fields: dict[str, _Fields] = {}
        self.by_name: dict[str, Node] = {}
        self.public: dict[str, str] = {}
        """The public address of each Node that has one."""
        self.exempt: frozenset[str] | None = None
        """The UIDs of the Nodes that keep their own address; None while any Node may use it."""
        self._annotated = 0
        """How many Nodes have the annotation."""
        self._plain_workers = 0
        """How many Nodes lack it. Those that are reserved for the control plane do not count."""
        self._most_unannotated = 0
        """The largest number of workers that have lacked the annotation at one time."""
        self._has_begun = False
        self._cidrs_changed = False
        self._in_pod_cidr: Callable[[str], bool] | None = None

    def begin(self, exempt: frozenset[str] | None, *, was_publishing: bool) -> Collection[str]:
        """Continue from the :attr:`exempt` of an earlier agent, once all Nodes are listed.

        ``was_publishing`` says that the Nodes have been in use, so they are not new.
        """
        self._has_begun = True
        self.exempt = exempt
        if exempt is None and self._is_annotation_usual:
            self.exempt = self._unannotated() if was_publishing else frozenset()
        elif exempt and self._are_most_workers(exempt):
            self.exempt = None  # Most Nodes are in use with their own addresses.
        self._most_unannotated = self._plain_workers
        return self._index_all()

    @property
    def _is_annotation_usual(self) -> bool:
        return self._annotated > self._plain_workers

    def _are_most_workers(self, uids: frozenset[str]) -> bool:
        count = sum(_is_plain_worker(node) and node.uid in uids for node in self._fields.values())
        return 2 * count > self._annotated + self._plain_workers

    def _unannotated(self) -> frozenset[str]:
        return frozenset(fields.uid for fields in self._fields.values() if fields.override is None)

    def update(self, name: str, manifest: Manifest | None) -> Collection[str]:
        """Store a Node, or remove it if ``manifest`` is None."""
        fields = None if manifest is None else _fields_of(manifest)
        if fields == (former := self._fields.get(name)):
            return ()
        old, new = (version.pod_cidrs if version else () for version in (former, fields))
        self._cidrs_changed |= old != new
        for index in (self._fields, self.by_name, self.public):
            index.pop(name, None)
        if fields is not None:
            self._fields[name] = fields
        self._annotated += _is_annotated(fields) - _is_annotated(former)
        self._plain_workers += _is_plain_worker(fields) - _is_plain_worker(former)
        self._most_unannotated = max(self._most_unannotated, self._plain_workers)
        had_rule = self.exempt is not None
        if self._has_begun:
            self._update_exempt(former, fields)
        if fields is not None:
            self._index(name, fields)
        return self._index_all() if had_rule and self.exempt is None else (name,)

    def _update_exempt(self, old: _Fields | None, new: _Fields | None) -> None:
        if self.exempt is None:
            has_gained = _is_annotated(new) and not _is_annotated(old)
            # A pool that is being replaced can leave one annotated Node as the majority. So a
            # deletion starts the rule only if as many annotated Nodes have taken the pool's place.
            has_taken_over = self._annotated >= self._most_unannotated
            if self._is_annotation_usual and (has_gained or has_taken_over):
                self.exempt = self._unannotated()
        elif old is not None:
            if new is None or new.uid != old.uid or new.override is not None:
                self.exempt -= {old.uid}
            elif old.override is not None:  # A user has removed the annotation.
                self.exempt = self.exempt | {new.uid} if self._annotated else None

    def _index(self, name: str, fields: _Fields) -> None:
        node = _node_of(fields, self._type)
        may_use_own_address = self.exempt is None or fields.uid in self.exempt
        if fields.override is None and not may_use_own_address:
            node = node._replace(addresses={}, fault=_UNANNOTATED)
        self.by_name[name] = node
        if node.public is not None:
            self.public[name] = node.public

    def _index_all(self) -> Collection[str]:
        for name, fields in self._fields.items():
            self._index(name, fields)
        return set(self._fields)

    def replace_all(self, manifests: Iterable[Manifest]) -> Collection[str]:
        """Replace all Nodes with a complete list."""
        listed = {name_of_node(manifest): manifest for manifest in manifests}
        names = {*self._fields, *listed}
        return {
            changed for name in sorted(names) for changed in self.update(name, listed.get(name))
        }

    @property
    def in_pod_cidr(self) -> Callable[[str], bool] | None:
        """Tests a canonical address; None without pod CIDRs. It is replaced when they change."""
        if self._cidrs_changed:
            cidrs = [cidr for node in self._fields.values() for cidr in node.pod_cidrs]
            self._in_pod_cidr = _membership(cidrs) if cidrs else None
            self._cidrs_changed = False
        return self._in_pod_cidr


def _is_annotated(fields: _Fields | None) -> bool:
    return fields is not None and fields.override is not None


def _is_plain_worker(fields: _Fields | None) -> bool:
    return fields is not None and fields.override is None and not fields.is_reserved


def _membership(cidrs: Iterable[str]) -> Callable[[str], bool]:
    """Return a test whose cost does not grow with the number of Nodes."""
    ranges = {address_range for cidr in cidrs for address_range in _ranges(cidr)}
    sizes = {address_range[:2] for address_range in ranges}

    # Every plan tests all remote addresses. Without the cache, one changed pod of 5,000 takes 3
    # times the importer's CPU time (``bench.write_path``).
    @lru_cache(maxsize=65_536)
    def holds(address: str) -> bool:
        family, number = numeric_key(address)
        return any((family, bits, number >> bits) in ranges for of, bits in sizes if of == family)

    return holds


def name_of_node(manifest: Manifest) -> str:
    """Return a Node's name."""
    return str(mapping(manifest.get("metadata")).get("name"))


def _fields_of(manifest: Manifest) -> _Fields:
    spec = mapping(manifest.get("spec"))
    listed = mapping(manifest.get("status")).get("addresses") or ()
    addresses = tuple(
        (address["type"], str(address.get("address")))
        for address in listed
        if isinstance(address, dict) and address.get("type") in (_INTERNAL, _EXTERNAL)
    )
    cidrs = spec.get("podCIDRs") or [spec.get("podCIDR")]
    override = text_of(manifest, "annotations", ADDRESS)
    zone = text_of(manifest, "labels", _ZONE)
    uid = str(mapping(manifest.get("metadata")).get("uid") or name_of_node(manifest))
    is_control_plane = text_of(manifest, "labels", _CONTROL_PLANE) is not None
    return _Fields(
        addresses,
        override,
        zone or None,
        tuple(map(str, filter(None, cidrs))),
        uid,
        is_control_plane and any(deliberate_taints(manifest)),
    )


@lru_cache(maxsize=16_384)
def _ranges(cidr: str) -> tuple[tuple[int, int, int], ...]:
    try:
        return Networks.of([cidr]).ranges
    except ValueError:
        return ()


def _usable(texts: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield the family and canonical form of each address that may be published."""
    for text in texts:
        family = IPV6 if ":" in text else IPV4
        try:
            yield family, canonical(text.strip(), family)
        except AddressError:
            continue


def _node_of(fields: _Fields, wanted: str) -> Node:
    own = [text for kind, text in fields.addresses if kind == wanted]
    addresses = dict(_usable(reversed(own)))
    fault = None
    overrides = [] if fields.override is None else fields.override.split(",")
    if overrides:
        addresses = dict(_usable(overrides))
        if len(addresses) != len(overrides):
            # The Node's own address could bypass the VPN that the annotation was meant to select.
            addresses = {}
            shown = ",".join(overrides)[:80]
            fault = f"annotation {ADDRESS} has the invalid value {shown!a}; set it to a routable "
            fault += "IP address, or to one of each family separated by a comma"
    elif not addresses:
        fault = f"it has no usable {wanted}; change source.advertise or annotate it with {ADDRESS}"
    candidates = [*fields.addresses, *((_INTERNAL, text) for text in overrides)]
    public = (
        address
        for kind, text in candidates
        for _, address in _usable([text])
        if ip_address(address).is_global or (kind == _EXTERNAL and not _PRIVATE.hold(address))
    )
    return Node(addresses, fields.zone, next(public, None), fault)
