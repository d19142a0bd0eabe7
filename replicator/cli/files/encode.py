"""Converts Kubernetes objects or watch streams to elements, for ``replicator encode``.

The encoder runs the agent's service catalog without I/O. A file's objects form a single state.
Stream events are applied one at a time, and only endpoints that changed get a new stamp. Events
that would make a live watch relist or back off, such as an error Status, are reported in
``skipped`` with their line number and leave the state unchanged.
"""

import json
import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from itertools import accumulate

from clusters.errors import ManifestError
from clusters.folder.manifests import Located
from clusters.kubernetes.api_errors import ApiStatus
from clusters.kubernetes.watch_decoder import (
    Bookmark,
    BrokenLine,
    ErrorStatus,
    Fault,
    LineTooLong,
    ObjectEvent,
    Op,
    UnknownEvent,
    WatchDecoder,
    WatchEvent,
)
from clusters.model import NO_TARGET_REF, Endpoint, Manifest, PortSet, ServiceKey, Skipped
from clusters.names import reference
from clusters.reading.catalog import ServiceCatalog, is_foreign
from clusters.reading.objects import order_of, skipped_key
from clusters.runtime.encoding import as_utf8
from clusters.runtime.problem import ForeignCode
from clusters.settings import ExportMode, NamespaceFilter
from crdt import Stamp, StampError
from replicator.errors import InputError
from replicator.formats import Json
from replicator.formats.items import EndpointItem, item_of

_MAX_DEPTH = 200
"""No event is nested deeper. The depth at which :mod:`json` gives up varies with Python."""
_STRING = re.compile(r'"(?:[^"\\]|\\.)*+"?')
"""A JSON string, which may be cut off."""
_STREAM_CURE = (
    "pass one JSON event per line, as `jq -c .` prints them; omit --events for plain objects"
)


@dataclass(frozen=True, slots=True)
class Change:
    """The addition or removal of an element. An update counts as an addition."""

    removed: bool
    key: ServiceKey
    endpoint: Endpoint
    stamp: Stamp

    def json(self, line: int) -> Json:
        """Return this change as an entry of the output's ``changes`` list."""
        item = item_of(self.key, self.endpoint, self.stamp)
        return {"line": line, "op": "remove" if self.removed else "add", "item": item}


class Encoder:
    """Derives one cluster's elements from its Kubernetes objects."""

    def __init__(self, cluster: str, first: int, *, system: bool = False) -> None:
        """Start stamps at ``first`` (ns). ``system`` includes kube-system and the API server.

        Raises :class:`InputError` if ``cluster`` is not a DNS label or ``first`` is out of range.
        """
        try:
            Stamp(first, cluster)
        except StampError as error:
            raise InputError(str(error), code=ForeignCode(error.code)) from error
        self.cluster = cluster
        self._first = self._next = first
        self._catalog = ServiceCatalog(
            cluster=cluster,
            export=ExportMode.ALL,
            namespaces=_Everything() if system else NamespaceFilter(),
        )
        self._current: dict[ServiceKey, dict[tuple[str, PortSet], tuple[Endpoint, Stamp]]] = {}
        self._ignored: set[Skipped] = set()

    def add(self, manifest: Manifest) -> frozenset[ServiceKey]:
        """Add an object and return the services to :meth:`settle`. May raise ManifestError.

        The last object wins regardless of resourceVersion, which an edited dump leaves unchanged.
        """
        if is_foreign(manifest):
            self._ignored.add(Skipped("unknown_kind", _name_of(manifest)))
        return self._catalog.upsert(manifest, force=True).local

    def remove(self, manifest: Manifest) -> frozenset[ServiceKey]:
        """Remove an object and return the services to :meth:`settle`."""
        return self._catalog.delete(manifest).local

    def settle(self, keys: Iterable[ServiceKey]) -> list[Change]:
        """Stamp and return the endpoint changes of the given services, in canonical order."""
        changes: list[Change] = []
        for key in sorted(keys):
            current = self._current.get(key, {})
            local = self._catalog.local(key).checked()
            exported = local.endpoints if local.export is not None else ()
            now = {
                endpoint.identity: replace(endpoint, target_ref=NO_TARGET_REF)
                for endpoint in exported
            }
            before = {identity: endpoint for identity, (endpoint, _) in current.items()}
            different = [
                identity
                for identity in {*before, *now}
                if before.get(identity) != now.get(identity)
            ]
            rows = [(now.get(item) or before[item], item not in now) for item in different]
            for endpoint, removed in sorted(rows, key=lambda row: order_of(row[0])):
                change = Change(removed, key, endpoint, self._stamp())
                changes.append(change)
                if removed:
                    del current[endpoint.identity]
                else:
                    current[endpoint.identity] = (endpoint, change.stamp)
            self._current[key] = current
        return changes

    def _stamp(self) -> Stamp:
        try:
            stamp = Stamp(self._next, self.cluster)
        except StampError as error:
            cure = "choose an earlier --at"
            raise InputError(str(error), cure=cure, code=ForeignCode(error.code)) from error
        self._next += 1
        return stamp

    def document(self) -> Json:
        """Return the output document.

        Its ``stamp`` is that of the whole state, which orders even an empty one among other files.
        """
        return {
            "cluster": self.cluster,
            "stamp": str(Stamp(max(self._first, self._next - 1), self.cluster)),
            "items": self.items(),
            "skipped": self.skipped(),
        }

    def services(self) -> frozenset[ServiceKey]:
        return self._catalog.services()

    def items(self) -> list[EndpointItem]:
        """Return the current endpoints in canonical order."""
        return [
            item_of(key, endpoint, stamp)
            for key in sorted(self._current)
            for endpoint, stamp in sorted(
                self._current[key].values(), key=lambda row: order_of(row[0])
            )
        ]

    def skipped(self) -> list[Json]:
        """Return the skipped objects and addresses, each with a reason."""
        omissions = {*self._catalog.unassigned(), *self._ignored}
        for key in self._catalog.services():
            omissions.update(self._catalog.local(key).skipped)
        for key in self._catalog.owned_services():
            owned = self._catalog.owned(key)
            omissions.update(Skipped("own_output", str(reference(item))) for item in owned)
        return [skipped_json(item) for item in sorted(omissions, key=skipped_key)]


class _Everything(NamespaceFilter):
    """A filter that also accepts kube-system and default/kubernetes."""

    def admits_service(self, key: ServiceKey) -> bool:
        del key
        return True


def skipped_json(skipped: Skipped) -> Json:
    """Return an entry of the output's ``skipped`` list."""
    row = {"reason": skipped.reason, "object": skipped.object}
    optional = {"address": skipped.address, "detail": skipped.detail}
    return {**row, **{name: value for name, value in optional.items() if value is not None}}


def _name_of(manifest: Manifest) -> str:
    """Return a display name for an object, even if it has no metadata."""
    try:
        return str(reference(manifest))
    except ManifestError:
        kind = manifest.get("kind")
        return kind[:80] if isinstance(kind, str) and kind else "object without a kind"


def encode_objects(encoder: Encoder, objects: Iterable[Located]) -> Json:
    """Encode objects as a single state and return the output document.

    Raises :class:`InputError` with the file and line of an invalid object.
    """
    for item in objects:
        manifest = item.manifest
        if "kind" not in manifest and {"type", "object"} <= manifest.keys():
            message = f"{item.place}: found a watch event instead of an object"
            raise InputError(message, cure="add --events")
        try:
            encoder.add(manifest)
        except ManifestError as error:
            message = f"{item.place}: {error.message}"
            raise InputError(message, cure=error.cure) from error
    encoder.settle(encoder.services())
    return encoder.document()


class StreamEncoder:
    """Encodes a watch stream file by file. Line numbers continue across files."""

    def __init__(self, encoder: Encoder) -> None:
        self._encoder = encoder
        self._line = 0
        self._changes: list[Json] = []
        self._skipped: list[Json] = []

    def feed(self, data: bytes, source: str) -> None:
        """Apply all events in a file.

        A final line without a newline is applied if complete and skipped if truncated. Any other
        invalid JSON raises :class:`InputError` with the file and line.
        """
        decoder = WatchDecoder()
        *lines, rest = as_utf8(data).split(b"\n")
        for number, line in enumerate(lines, 1):
            self._line += 1
            self._apply(decoder.feed(line + b"\n"), f"{source}:{number}")
        if rest.strip():
            self._line += 1
            place = f"{source}:{len(lines) + 1}"
            events = decoder.feed(rest) + decoder.finish()
            if events:
                self._apply(events, place)
            elif _is_truncated(rest):
                self._skip("cut_line", "event")
            else:
                raise _not_an_event(place, "not JSON")

    def document(self) -> Json:
        """Return the output document for the events applied so far."""
        document = self._encoder.document()
        document["skipped"] += self._skipped
        return document | {"changes": self._changes}

    def _skip(self, reason: str, name: str) -> None:
        self._skipped.append({"reason": reason, "object": name, "line": self._line})

    def _apply(self, events: Iterable[WatchEvent], place: str) -> None:
        for event in events:
            match event:
                case ObjectEvent(op, manifest):
                    self._apply_object(op, manifest)
                case Bookmark():
                    pass
                case ErrorStatus(status):
                    self._skip(_status_reason(status), "Status")
                case UnknownEvent(kind):
                    self._skip("unknown_event", kind)
                case LineTooLong(namespace, name):
                    self._skip("line_too_long", f"{namespace or '?'}/{name or '?'}")
                case BrokenLine(Fault.NO_OBJECT):
                    self._skip("no_object", "event")
                case _:
                    raise _not_an_event(place, event.fault.value.replace("_", " "))

    def _apply_object(self, op: Op, manifest: Manifest) -> None:
        try:
            if op is Op.DELETED:
                keys = self._encoder.remove(manifest)
            else:
                keys = self._encoder.add(manifest)
        except ManifestError:
            self._skip("bad_object", _name_of(manifest))
            return
        self._changes += [change.json(self._line) for change in self._encoder.settle(keys)]


def _not_an_event(place: str, what: str) -> InputError:
    return InputError(f"{place}: {what}", cure=_STREAM_CURE)


def _status_reason(status: ApiStatus) -> str:
    if status.gone:
        return "gone"
    if status.throttled:
        return "throttled"
    if status.unauthorized or status.forbidden:
        return "unauthorized" if status.unauthorized else "forbidden"
    return "error_status"


def _is_truncated(line: bytes) -> bool:
    """Return whether an unparsable final line looks like a truncated event."""
    text = line.decode("utf-8", "replace").strip()
    if not text.startswith("{") or _depth(text) > _MAX_DEPTH:
        return False
    try:
        json.loads(text)
    except json.JSONDecodeError as error:
        return error.pos >= len(text) or "Unterminated" in error.msg or not text.endswith("}")
    return False


def _depth(text: str) -> int:
    """Return the deepest nesting of brackets outside strings."""
    steps = (
        1 if character in "[{" else -1 for character in _STRING.sub("", text) if character in "[{]}"
    )
    return max(accumulate(steps), default=0)
