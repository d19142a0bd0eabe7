"""Reads the input of ``replicator plan``: the output of ``encode`` or ``snapshot export``."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from clusters.model import Endpoint, ExportedService, ServiceKey
from crdt import Stamp
from replicator.errors import InputError
from replicator.formats.items import Item, parse_endpoint, parse_item, parse_tag

_CURE = "pass the output of `encode` or `snapshot export`"
_ELEMENT_FIELDS = 4
"""Length of the prefix of a service's elements: kind, cluster, namespace and service."""


def read_items(document: object, source: str) -> list[Item]:
    """Return the endpoints in a document's ``items``, or else the visible ones in its ``entries``.

    Raises :class:`InputError` with the location; see :func:`parse_item` for the codes.
    """
    if not isinstance(document, dict):
        message = f"{source}: the document is not a JSON object"
        raise InputError(message, cure=_CURE)
    for name, read in (("items", _from_items), ("entries", _from_entries)):
        rows = document.get(name)
        if isinstance(rows, list):
            return read(rows, source)
    message = f"{source}: the document has no list of items"
    raise InputError(message, cure=_CURE)


def _from_items(rows: list[Any], source: str) -> list[Item]:
    _reject_manifests(rows, source)
    return [
        parse_item(row, f"{source}: items[{index}]")
        for index, row in enumerate(rows)
        if not _is_another_kind(row)
    ]


def _is_another_kind(row: object) -> bool:
    """Return whether the item is not an endpoint, such as a kind added by a newer version."""
    kind = row.get("kind") if isinstance(row, dict) else None
    return isinstance(kind, str) and kind != "endpoint"


def _reject_manifests(rows: list[Any], source: str) -> None:
    """Raise :class:`InputError` if the rows are Kubernetes objects rather than encoded items."""
    for index, row in enumerate(rows):
        if isinstance(row, dict) and "apiVersion" in row and "metadata" in row:
            message = f"{source}: items[{index}] is a Kubernetes object, not an element"
            raise InputError(message, cure="run `replicator encode` on it first")


def _from_entries(rows: list[Any], source: str) -> list[Item]:
    """Return the endpoints that snapshot entries add to exported services."""
    found: list[Item] = []
    exported: set[tuple[str, ServiceKey]] = set()
    for index, row in enumerate(rows):
        where = f"{source}: entries[{index}]"
        stamp, element = _entry(row, where)
        if element[0] not in ("endpoint", "export") or row.get("op") != "add":
            continue
        key = _entry_key(element, where)
        if element[0] == "export":
            exported.add((stamp.cluster, key))
        else:
            found.append(Item(key, _entry_endpoint(element, row.get("value"), where), stamp))
    return [item for item in found if (item.stamp.cluster, item.key) in exported]


def read_exports(document: object, source: str) -> list[PublishedExport]:
    """Return the exports added by a document's ``entries``, if it has any.

    Raises :class:`InputError` with the location of an invalid entry.
    """
    rows = document.get("entries") if isinstance(document, dict) else None
    found: list[PublishedExport] = []
    for index, row in enumerate(rows if isinstance(rows, list) else []):
        where = f"{source}: entries[{index}]"
        stamp, element = _entry(row, where)
        if element[0] != "export" or row.get("op") != "add":
            continue
        value = row.get("value")
        fields = value if isinstance(value, dict) else {}
        properties, created_at = fields.get("properties", {}), fields.get("created_at")
        if not isinstance(properties, dict) or not isinstance(created_at, str | None):
            message = f"{where}: the value is not a valid export state"
            raise InputError(message, cure=_CURE)
        export = ExportedService(created_at, tuple(sorted(properties.items())))
        found.append(PublishedExport(_entry_key(element, where), export, stamp))
    return found


def read_known(document: object) -> frozenset[str] | None:
    """Return the clusters that a document describes completely, or None if unspecified.

    An absent endpoint counts as deleted only for these clusters.
    """
    if not isinstance(document, dict):
        return None
    origins = document.get("origins")
    if isinstance(origins, list):
        named = (row.get("cluster") for row in origins if isinstance(row, dict))
        return frozenset(name for name in named if isinstance(name, str))
    cluster = document.get("cluster")
    return frozenset({cluster}) if isinstance(cluster, str) else None


def _entry(row: object, where: str) -> tuple[Stamp, list[Any]]:
    element = row.get("element") if isinstance(row, dict) else None
    if not isinstance(row, dict) or not isinstance(element, list) or not element:
        message = f"{where}: element is not a list"
        raise InputError(message, cure=_CURE)
    return parse_tag(row.get("tag"), where), element


def _entry_key(element: list[Any], where: str) -> ServiceKey:
    if len(element) < _ELEMENT_FIELDS or not all(
        isinstance(item, str) for item in element[:_ELEMENT_FIELDS]
    ):
        message = f"{where}: element does not identify a service"
        raise InputError(message, cure=_CURE)
    return ServiceKey(element[2], element[3])


def _entry_endpoint(element: list[Any], value: object, where: str) -> Endpoint:
    *_, address, ports = element
    names = ("name", "port", "protocol", "app_protocol")
    if isinstance(ports, list):
        ports = [
            dict(zip(names, port, strict=False)) if isinstance(port, list) else port
            for port in ports
        ]
    state = value if isinstance(value, dict) else {}
    return parse_endpoint({**state, "address": address, "ports": ports}, where)


@dataclass(frozen=True, slots=True)
class PublishedExport:
    """A service export, published by the cluster named in ``stamp``."""

    key: ServiceKey
    export: ExportedService
    stamp: Stamp
