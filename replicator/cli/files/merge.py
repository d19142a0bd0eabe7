"""Merges the states of several files into the one that an agent would hold after receiving them.

Each cluster's newest copy replaces its older ones, and membership decisions drop forgotten
clusters. Loose entries merge as an LWW-Element-Set, unless a copy is newer than they are.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import reduce
from operator import attrgetter, itemgetter

from crdt import LWWElementSet, LWWEntry, Stamp, pack
from replicator.cli.files.state import NO_EPOCH, Contents, Copy, State, StatedEntry, entry_of
from replicator.errors import InputError
from replicator.formats import Json
from replicator.formats.items import Item, item_of
from replicator.formats.snapshot import FORMAT, KEPT_DECISIONS
from replicator.gossip.origins.decisions import MEMBER, Subject, holding, is_forgotten, takes
from replicator.units import plural


def combine(states: Sequence[State]) -> State:
    """Return the newest state of every cluster, including forgotten ones."""
    result = State(header=_header(states), lists_items=any(state.lists_items for state in states))
    copies = defaultdict[str, list[Copy]](list)
    for state in states:
        result.kept_decisions += state.kept_decisions
        for cluster, copy in state.copies.items():
            copies[cluster].append(copy)
    result.copies = {cluster: _newest(copies[cluster]) for cluster in sorted(copies)}
    _add_loose(result, [state.loose for state in states])
    return result


def merge(states: Sequence[State], wall_ns: int) -> State:
    """Return an agent's state at ``wall_ns``. The order and repetition of states do not matter."""
    result = combine(states)
    decisions = result.decisions()
    in_force = holding(decisions, wall_ns)
    orphans = result.kept_decisions
    for cluster, copy in list(result.copies.items()):
        member = in_force.get((MEMBER, Subject(cluster)))
        epoch = copy.head.epoch
        if is_forgotten(member) or (epoch != NO_EPOCH and not takes(member, epoch)):
            orphans += result.copies.pop(cluster).entries
    forgotten = {
        decision.subject.cluster for decision in in_force.values() if is_forgotten(decision)
    }
    result.loose = _without_clusters(result.loose, forgotten)
    result.kept_decisions = []
    if orphans:
        lost = set(decisions.values()) - set(result.decisions().values())
        result.kept_decisions = _last_writes(entry for entry in orphans if entry.decision() in lost)
    return result


def _without_clusters(loose: Contents, clusters: set[str]) -> Contents:
    """Drop the clusters' own elements. Their decisions outlive them."""
    entries = [
        entry
        for entry in loose.entries
        if entry.stamp.cluster not in clusters or entry.kind in {None, "decision"}
    ]
    return Contents(entries, [item for item in loose.items if item.stamp.cluster not in clusters])


def _header(states: Sequence[State]) -> dict[str, str]:
    headers = [state.header for state in states if state.header]
    if len(names := sorted({header["clusterset"] for header in headers})) > 1:
        message = f"the snapshots are of different clustersets: {', '.join(names)}"
        raise InputError(message, cure="pass the snapshots of one clusterset")
    return max(headers, key=itemgetter("taken_at", "trust_domain"), default={})


def _newest(copies: list[Copy]) -> Copy:
    """Choose among one cluster's copies. A later ``encode`` replaces only an agent's endpoints."""
    encoded = [copy for copy in copies if copy.head.epoch == NO_EPOCH]
    newest = reduce(_later, copies)
    endpoints = reduce(_later, encoded) if encoded else newest
    if endpoints.head.stamp <= newest.head.stamp:
        return newest
    others = [entry for entry in newest.entries if entry.kind != "endpoint"]
    head = replace(endpoints.head, epoch=newest.head.epoch)
    return replace(endpoints, head=head, entries=_last_writes(others + endpoints.entries))


def _later(copy: Copy, other: Copy) -> Copy:
    if copy.head.version != other.head.version:
        return copy if copy.head.version > other.head.version else other
    if not copy.head.same_state(other.head):
        return copy if copy.head.supersedes(other.head) else other
    if (copy.entries, copy.items) == (other.entries, other.items):
        return max(copy, other, key=lambda copy: pack(copy.signed or {}))
    return max(copy, other, key=_content_order)


def _content_order(copy: Copy) -> tuple[object, ...]:
    """Order unsigned or edited copies of one version, the fullest last."""
    entries = sorted(pack(entry.to_json()) for entry in copy.entries)
    items = sorted(pack(item_of(*item)) for item in copy.items)
    return len(entries), len(items), entries, items, pack(copy.signed or {})


def _last_writes(entries: Iterable[StatedEntry]) -> list[StatedEntry]:
    elements = LWWElementSet[bytes]()
    winners = dict[bytes, StatedEntry]()
    for entry in entries:
        if elements.put(entry.key, LWWEntry(entry.stamp, entry.removed, entry.value)):
            winners[entry.key] = entry
    return list(winners.values())


def _add_loose(state: State, parts: list[Contents]) -> None:
    """Apply the loose contents that no copy covers (rule C8)."""
    stated = (entry for part in parts for entry in part.entries)
    state.loose.entries = _last_writes(entry for entry in stated if not _is_covered(entry, state))
    latest = {entry.key: entry for entry in state.loose.entries}
    items: dict[tuple[bytes, Stamp], list[Item]] = defaultdict(list)
    for item in (item for part in parts for item in part.items):
        entry = entry_of(item)
        winner = latest.get(entry.key, entry)
        if not (_is_covered(entry, state) or winner.removed or winner.stamp != entry.stamp):
            items[entry.key, entry.stamp].append(item)
    state.loose.items = [
        max(items[key], key=lambda item: pack(entry_of(item).value)) for key in sorted(items)
    ]
    for cluster in {
        last.stamp.cluster for last in latest.values() if last.kind
    } & state.copies.keys():
        copy = state.copies[cluster]
        state.copies[cluster] = replace(
            copy,
            entries=[entry for entry in copy.entries if entry.key not in latest],
            items=[item for item in copy.items if entry_of(item).key not in latest],
            signed=None,
        )


def _is_covered(entry: StatedEntry, state: State) -> bool:
    part = state.part_for(entry.stamp)
    if not isinstance(part, Copy) or entry.kind is None:
        return False
    return entry.kind == "endpoint" or part.head.epoch != NO_EPOCH


def merge_notes(states: Sequence[State], result: State) -> Iterator[str]:
    """Describe the input that ``result`` omits unexpectedly, or that an agent would reject."""
    copies = [copy for state in states for copy in state.copies.values()]
    for cluster in sorted({copy.head.origin for copy in copies} - result.copies.keys()):
        yield f"the state of {cluster} is left out, because an operator forgot that cluster"
    for copy in copies:
        cluster = copy.head.origin
        head = copy.head
        used = result.copies.get(cluster, copy)
        if copy.signed and len(copy.entries) != head.count:
            yield (
                f"{copy.source} has {len(copy.entries)} of the {head.count} entries that {cluster} "
                "signed; run `replicator snapshot verify`"
            )
        if used.source == copy.source:
            continue
        if not (copy.signed and used.signed) and used.items != copy.items:
            yield (
                f"the endpoints of {cluster} in {used.source} replace those in {copy.source}; "
                "to combine manifests, pass them to one `replicator encode`"
            )
        elif used.signed and head.version == used.head.version and head.root != used.head.root:
            yield f"{cluster} signed two states of one version; kept the one in {used.source}"
    statements = defaultdict[tuple[bytes, Stamp], set[bytes]](set)
    for entry in (entry for state in states for entry in state.loose.entries):
        statements[entry.key, entry.stamp].add(pack([entry.removed, entry.value]))
    if conflicts := sum(len(variants) > 1 for variants in statements.values()):
        yield f"found {plural(conflicts, 'stamp')} with conflicting entries; kept the greater entry"


def document_of(state: State) -> Json:
    """Return the output of ``snapshot merge``, which is a snapshot if all of it is signed."""
    document: Json = {"entries": _rows(state.entries()), **state.header}
    if state.lists_items:
        document["items"] = [item_of(*item) for item in state.items()]
    if state.copies or state.header:
        document["origins"] = [origin_row(copy) for copy in state.copies.values()]
    if state.kept_decisions:
        document[KEPT_DECISIONS] = _rows(state.kept_decisions)
    is_signed = all(copy.signed for copy in state.copies.values()) and not state.loose.entries
    if state.header and state.lists_items and is_signed:
        document |= {"format": FORMAT, "cluster": ""}
    return document


def origin_row(copy: Copy) -> Json:
    """Return a cluster's row in the ``origins`` of a document."""
    head = copy.head
    stamp = str(Stamp(head.stamp, head.origin))
    return copy.signed or {"cluster": head.origin, "epoch": str(head.epoch), "stamp": stamp}


def _rows(entries: Iterable[StatedEntry]) -> list[Json]:
    return [entry.to_json() for entry in sorted(entries, key=attrgetter("key"))]
