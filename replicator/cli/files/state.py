"""The replicated state in a document: a snapshot, or the output of ``encode`` or ``merge``.

A document holds a whole *copy* of each cluster that it names, so an element that the copy lacks was
removed. Its other entries are *loose*: they say nothing about absent elements. A plain element set,
``{"entries": [{"element", "op", "tag", "value"}]}``, has only loose entries of arbitrary JSON.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from clusters.endpoint_attributes import ATTRIBUTES
from clusters.runtime.json_values import array, mapping
from clusters.runtime.problem import ForeignCode
from crdt import CanonicalError, Head, Stamp, StampError, pack
from crdt.entries import REMOVE
from replicator.cli.files.readable import Decoded
from replicator.errors import InputError, ProtocolError
from replicator.formats import Json
from replicator.formats.items import Item, parse_tag
from replicator.formats.plan_input import CURE, PlanInput, checked_document, parse_items
from replicator.formats.snapshot import KEPT_DECISIONS, decode_raw, parse, readable_head
from replicator.gossip.origins.decisions import Decision, Table, counting, decision_of

NO_EPOCH = 0
"""The epoch of a copy from ``encode``, which has only endpoints."""
_KEY_LENGTHS = {"endpoint": 6, "export": 4, "cluster": 2, "decision": 6}
_VALUE_FIELDS = ("ready", "serving", "terminating", *ATTRIBUTES)
_HEADER = ("clusterset", "trust_domain", "taken_at")
_SNAPSHOT_KEYS = frozenset({"format", "clusterset", "origins", "entries"})


class StatedEntry(NamedTuple):
    """The latest add or remove of an element, in readable form."""

    key: bytes
    """The canonical form of ``element``."""
    element: Any
    stamp: Stamp
    removed: bool
    value: Any
    raw: str | None = None
    """The signed bytes in base64, if the entry is from an agent."""

    @property
    def kind(self) -> str | None:
        """The kind of an agent's element, or None for any other element."""
        match self.element:
            case [str(kind), self.stamp.cluster, *_] if _KEY_LENGTHS.get(kind) == len(self.element):
                return kind
            case _:
                return None

    def decision(self) -> Decision | None:
        """Return the operator decision in this entry. Its signature is not verified."""
        if self.removed or self.raw is None or self.kind != "decision":
            return None
        try:
            element, _, _, value = decode_raw(self.raw)
        except ValueError as error:
            raise InputError(f"the decision {self.stamp} is damaged: {error}", cure=CURE) from error
        return decision_of(element, value)

    def to_json(self) -> Json:
        row = {
            "element": self.element,
            "op": "remove" if self.removed else "add",
            "present": not self.removed,
            "tag": str(self.stamp),
            "value": self.value,
        }
        return row if self.raw is None else row | {"raw": self.raw}


@dataclass(slots=True)
class Contents:
    """Entries, and the endpoints among them that are visible."""

    entries: list[StatedEntry] = field(default_factory=list)
    items: list[Item] = field(default_factory=list)


@dataclass(slots=True, kw_only=True)
class Copy(Contents):
    """One cluster's whole state at one version."""

    head: Head
    source: str
    signed: Json | None = None
    """The cluster's row in a snapshot, with its signature and certificates."""


@dataclass(slots=True)
class State:
    """The contents of one document, or of several merged ones."""

    copies: dict[str, Copy] = field(default_factory=dict)
    loose: Contents = field(default_factory=Contents)
    kept_decisions: list[StatedEntry] = field(default_factory=list)
    """The decisions that outlived the forgotten cluster that published them."""
    header: dict[str, str] = field(default_factory=dict)
    """The clusterset, trust domain and time of a snapshot."""
    lists_items: bool = False
    """False for a plain element set."""
    is_edited: bool = False
    """Whether a snapshot contradicts its signed bytes, if it was read with ``signed_bytes``."""

    def entries(self) -> Iterator[StatedEntry]:
        for part in (*self.copies.values(), self.loose):
            yield from part.entries

    def items(self) -> Iterator[Item]:
        for part in (*self.copies.values(), self.loose):
            yield from part.items

    def decisions(self) -> Table:
        """Return the winning decision of each topic."""
        stated = (entry.decision() for entry in (*self.entries(), *self.kept_decisions))
        return counting(filter(None, stated))

    def part_for(self, stamp: Stamp) -> Contents:
        """Return the copy whose version includes ``stamp``, or else the loose contents."""
        copy = self.copies.get(stamp.cluster)
        return copy if copy is not None and stamp.nanotime <= copy.head.stamp else self.loose


def read_state(document: object, source: str, *, signed_bytes: bool = False) -> State:
    """Read a parsed document from the file ``source``, or raise :class:`InputError`.

    A snapshot's readable fields are used, so that users can edit one. With ``signed_bytes``, or
    for the layout of release 0.1, those fields are decoded from the signed bytes instead.
    """
    fields = checked_document(document, source)
    state = State(lists_items=isinstance(fields.get("items"), list))
    is_snapshot = fields.keys() >= _SNAPSHOT_KEYS
    if is_snapshot and (signed_bytes or "trust_domain" not in fields):
        decoded = _decode(fields, source)
        fields = _with_signed_heads(fields, decoded)
        entries = _signed_entries(decoded)
        state.is_edited = signed_bytes and decoded.is_edited()
    else:
        entries = parse_entries(array(fields.get("entries")), source)
    if all(isinstance(fields.get(name), str) for name in _HEADER):
        state.header = {name: fields[name] for name in _HEADER}
    if signed_bytes and is_snapshot:
        items = []  # Only the signed entries are compared.
    elif state.lists_items:
        items = list(parse_items(fields["items"], source))
    else:
        items = _exported_items(entries, source)
    if not isinstance(fields.get("entries"), list):
        entries = [entry_of(item) for item in items]
    state.copies = {copy.head.origin: copy for copy in _empty_copies(fields, entries, source)}
    for entry in entries:
        is_agents = entry.raw is not None or entry.kind is not None
        (state.part_for(entry.stamp) if is_agents else state.loose).entries.append(entry)
    for item in items:
        state.part_for(item.stamp).items.append(item)
    state.kept_decisions = parse_entries(array(fields.get(KEPT_DECISIONS)), source)
    return state


def _decode(document: Json, source: str) -> Decoded:
    try:
        return Decoded.of(parse(document))
    except InputError as error:
        raise InputError(f"{source}: {error.message}", cure=error.cure, code=error.code) from error
    except (ValueError, ProtocolError) as error:
        message = f"{source} is damaged: {error}"
        raise InputError(message, cure="run `replicator snapshot verify` for details") from error


def _with_signed_heads(document: Json, decoded: Decoded) -> Json:
    pairs = zip(document["origins"], decoded.heads, strict=True)
    origins = [row | readable_head(head) for row, head in pairs]
    return document | {"origins": origins, "trust_domain": decoded.snapshot.trust_domain}


def _signed_entries(decoded: Decoded) -> list[StatedEntry]:
    """Convert the entries without the checks of :func:`parse_entries`, which decoding has made."""
    entries = []
    for (_, nanotime, op, _), row in zip(decoded.entries, decoded.rows, strict=True):
        element = row["element"]
        value = row["value"]
        stamp = Stamp(nanotime, element[1])
        entries.append(StatedEntry(pack(element), element, stamp, op == REMOVE, value, row["raw"]))
    return entries


def _exported_items(entries: list[StatedEntry], source: str) -> list[Item]:
    plan_input = PlanInput()
    rows = [entry.to_json() for entry in entries if entry.kind in {"endpoint", "export"}]
    plan_input.read_entries(rows, source, endpoints=True)
    return plan_input.items


def _empty_copies(document: Json, entries: list[StatedEntry], source: str) -> Iterator[Copy]:
    """Yield a copy for each cluster that a document names. Its stamp defaults to the newest."""
    rows = document.get("origins")
    if not isinstance(rows, list):
        rows = [{name: document[name] for name in ("cluster", "stamp") if name in document}]
    events = (mapping(mapping(row).get("item")) for row in array(document.get("changes")))
    stamps = [entry.stamp for entry in entries]
    stamps += (parse_tag(item.get("tag"), f"{source}: changes") for item in events)
    newest: dict[str, int] = {}
    for stamp in stamps:
        newest[stamp.cluster] = max(newest.get(stamp.cluster, 0), stamp.nanotime)
    for row in map(mapping, rows):
        if isinstance(cluster := row.get("cluster"), str):
            stated = {"stamp": f"{cluster}:{newest.get(cluster, 0)}", **row}
            signed = dict(row) if "head" in row else None
            yield Copy(head=parse_head(cluster, stated, source), source=source, signed=signed)


def parse_head(cluster: str, row: Mapping[str, Any], source: str) -> Head:
    """Parse the readable fields of a head. The result has no signature and no times."""
    with suppress(StampError, TypeError, ValueError):
        stamp = Stamp(Stamp.parse(row.get("stamp")).nanotime, cluster)
        return Head(
            origin=cluster,
            epoch=int(row.get("epoch", NO_EPOCH)),
            base=None,
            stamp=stamp.nanotime,
            floor=int(row.get("floor", 0)),
            count=int(row.get("count", 0)),
            root=bytes.fromhex(row.get("root", "")),
            issued_at=0,
            observed_at=0,
            key_id=b"",
        )
    message = f"{source}: the name, epoch, stamp or root of cluster {cluster[:80]!r} is not valid"
    raise InputError(message, cure=CURE, code="bad_snapshot")


def entry_of(item: Item) -> StatedEntry:
    """Return the entry that adds an endpoint, as a snapshot shows it."""
    key, endpoint, stamp = item
    ports = endpoint.ports and [
        [port.name, port.port, port.protocol, port.app_protocol] for port in endpoint.ports
    ]
    element = ["endpoint", stamp.cluster, key.namespace, key.name, endpoint.address, ports]
    value = {name: getattr(endpoint, name) for name in _VALUE_FIELDS}
    return StatedEntry(pack(element), element, stamp, removed=False, value=value)


def parse_entries(rows: Iterable[object], source: str) -> list[StatedEntry]:
    """Parse readable entries.

    Raises :class:`InputError` with the code of the first invalid one: ``tag_not_string``,
    ``bad_tag``, ``bad_entry`` or ``not_canonical``.
    """
    entries = []
    for index, row in enumerate(rows):
        try:
            entries.append(_parse_entry(row))
        except (StampError, CanonicalError, InputError) as error:
            message = f"{source}: entry {index}: {error}"
            code = ForeignCode(error.code)
            raise InputError(message, cure="correct that entry", code=code) from error
    return entries


def _parse_entry(row: object) -> StatedEntry:
    if not isinstance(row, dict) or "element" not in row or "tag" not in row:
        message = "expected an object with element, op and tag"
        raise InputError(message, code="bad_entry")
    if (op := row.get("op")) not in ("add", "remove"):
        shown = json.dumps(op[:40]) if isinstance(op, str) else "not a string"
        message = f"op is {shown}; expected add or remove"
        raise InputError(message, code="bad_entry")
    element = row["element"]
    value = row.get("value")
    raw = row.get("raw")
    pack(value)  # Raises unless the value has a canonical form.
    stamp = Stamp.parse(row["tag"])
    raw = raw if isinstance(raw, str) else None
    return StatedEntry(pack(element), element, stamp, op == "remove", value, raw)
