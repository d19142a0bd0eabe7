"""Reads the input of ``replicator plan``: the output of ``encode`` or ``snapshot export``.

Unlike :func:`replicator.formats.snapshot.parse`, this reader needs no signed heads or raw entries,
so that users can preview a snapshot that they have cut down or edited.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from clusters.addresses import opt_in_range
from clusters.model import Endpoint, ExportedService, ServiceKey
from clusters.runtime.json_values import mapping
from crdt import Stamp
from replicator.errors import InputError
from replicator.formats import Json
from replicator.formats.items import Item, parse_endpoint, parse_item, parse_tag
from replicator.formats.snapshot import check_format, decode_raw
from replicator.gossip.origins.decisions import Decision, decision_of

CURE = "pass the output of `encode`, `snapshot export` or `snapshot merge`"
_ELEMENT_FIELDS = 4
"""Length of the prefix of a service's elements: kind, cluster, namespace and service."""


@dataclass(frozen=True, slots=True)
class PublishedExport:
    """A service export, published by the cluster named in ``stamp``."""

    key: ServiceKey
    export: ExportedService
    stamp: Stamp


@dataclass(slots=True)
class PlanInput:
    """The endpoints, exports and operator decisions of all documents read so far."""

    items: list[Item] = field(default_factory=list)
    exports: list[PublishedExport] = field(default_factory=list)
    decisions: list[Decision] = field(default_factory=list)
    """Their signatures are not verified."""
    _complete: list[frozenset[str] | None] = field(default_factory=list)

    def knows(self, cluster: str) -> bool:
        """Return whether a document describes ``cluster`` fully, so that absence means deletion."""
        return any(clusters is None or cluster in clusters for clusters in self._complete)

    def note(self, document: object, source: str) -> None:
        """Check a document's entries, and note which clusters it describes fully.

        Raises :class:`InputError` with the location; see :func:`parse_item` for the codes.
        """
        document = checked_document(document, source)
        entries = document.get("entries")
        if isinstance(entries, list):
            lacks_items = not isinstance(document.get("items"), list)
            PlanInput().read_entries(entries, source, endpoints=lacks_items)
        self._complete.append(_complete_clusters(document))

    def read_entries(self, rows: list[Any], source: str, *, endpoints: bool) -> None:
        """Add the exports and decisions in ``rows``, and if asked their ``endpoints``.

        The addresses of opt-in ranges are always added, because a snapshot's ``items`` omit them.
        """
        entries = list[Item]()
        exported = set[tuple[str, ServiceKey]]()
        for index, row in enumerate(rows):
            where = f"{source}: entries[{index}]"
            stamp, element = _entry(row, where)
            value = mapping(row.get("value"))
            if row.get("op") == "add" and element[0] == "export":
                key = _entry_key(element, where)
                self.exports.append(PublishedExport(key, _entry_export(value, where), stamp))
                exported.add((stamp.cluster, key))
            elif row.get("op") == "add" and element[0] == "endpoint":
                if endpoints or _is_opt_in(element):
                    key = _entry_key(element, where)
                    entries.append(Item(key, _entry_endpoint(element, value, where), stamp))
            elif row.get("op") == "add" and element[0] == "decision":
                self.decisions += filter(None, [_entry_decision(row, where)])
        self.items += (item for item in entries if (item.stamp.cluster, item.key) in exported)


def checked_document(document: object, source: str) -> Json:
    """Return a document that holds replicated state, or raise :class:`InputError`."""
    if not isinstance(document, dict):
        message = f"{source}: the document is not a JSON object"
        raise InputError(message, cure=CURE, code="bad_element_set")
    if "format" in document:
        try:
            check_format(document)
        except InputError as error:
            raise InputError(f"{source}: {error.message}", cure=CURE, code=error.code) from error
    if "apiVersion" in document:
        message = f"{source}: the document is a Kubernetes object or a list of them, not elements"
        raise InputError(
            message, cure="run `replicator encode` on it first", code="bad_element_set"
        )
    if not any(isinstance(document.get(name), list) for name in ("items", "entries")):
        message = f"{source}: the document has no list of items or entries"
        raise InputError(message, cure=CURE, code="bad_element_set")
    return document


def _is_opt_in(element: list[Any]) -> bool:
    address = element[_ELEMENT_FIELDS] if len(element) > _ELEMENT_FIELDS else None
    return isinstance(address, str) and bool(opt_in_range(address))


def parse_items(rows: list[Any], source: str) -> Iterator[Item]:
    """Yield the endpoints, skipping other kinds, which a newer version may have added."""
    for index, row in enumerate(rows):
        where = f"{source}: items[{index}]"
        fields = mapping(row)
        if "apiVersion" in fields and "metadata" in fields:
            message = f"{where} is a Kubernetes object, not an element"
            raise InputError(message, cure="run `replicator encode` on it first")
        if not isinstance(fields.get("kind"), str) or fields["kind"] == "endpoint":
            yield parse_item(row, where)


def _complete_clusters(document: Json) -> frozenset[str] | None:
    """Return the clusters that a document describes completely, or None if it names none."""
    origins = document.get("origins")
    if isinstance(origins, list):
        named = (mapping(row).get("cluster") for row in origins)
        return frozenset(name for name in named if isinstance(name, str))
    cluster = document.get("cluster")
    return frozenset({cluster}) if isinstance(cluster, str) else None


def _entry_export(value: Json, where: str) -> ExportedService:
    properties = value.get("properties", {})
    created_at = value.get("created_at")
    if not isinstance(properties, dict) or not isinstance(created_at, str | None):
        message = f"{where}: the value is not a valid export state"
        raise InputError(message, cure=CURE)
    return ExportedService(created_at, tuple(sorted(properties.items())))


def _entry_decision(row: Json, where: str) -> Decision | None:
    """Return the decision in an entry, or None if an agent would ignore it as malformed."""
    try:
        element, _, _, value = decode_raw(str(row.get("raw")))
    except ValueError as error:
        raise InputError(f"{where}: raw is not a valid entry", cure=CURE) from error
    return decision_of(element, value)


def _entry(row: object, where: str) -> tuple[Stamp, list[Any]]:
    element = row.get("element") if isinstance(row, dict) else None
    if not isinstance(row, dict) or not isinstance(element, list) or not element:
        message = f"{where}: element is not a list"
        raise InputError(message, cure=CURE)
    return parse_tag(row.get("tag"), where), element


def _entry_key(element: list[Any], where: str) -> ServiceKey:
    if len(element) < _ELEMENT_FIELDS or not all(
        isinstance(item, str) for item in element[:_ELEMENT_FIELDS]
    ):
        message = f"{where}: element does not identify a service"
        raise InputError(message, cure=CURE)
    return ServiceKey(element[2], element[3])


def _entry_endpoint(element: list[Any], value: Json, where: str) -> Endpoint:
    *_, address, ports = element
    names = ("name", "port", "protocol", "app_protocol")
    if isinstance(ports, list):
        ports = [
            dict(zip(names, port, strict=False)) if isinstance(port, list) else port
            for port in ports
        ]
    return parse_endpoint({**value, "address": address, "ports": ports}, where)
