"""Verifies a snapshot, producing one verdict per origin. Performs no I/O.

Each origin's set is rebuilt from the canonical entry bytes. Its count and root are checked against
the head, the head's signature against the certificate, and the certificate against the trust
bundle. The human-readable fields must match those bytes. A file therefore passes only if
every origin in it signed exactly this state.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from clusters.runtime.problem import Problem
from crdt import Entry, Head, OriginSet
from replicator.cli.files.readable import (
    different_entry_fields,
    different_fields,
    owner_of,
    same_items,
)
from replicator.errors import ProtocolError
from replicator.formats import Json
from replicator.formats.snapshot import (
    KEPT_DECISIONS,
    Snapshot,
    StatedOrigin,
    decode_origin,
    decode_raw,
    entry_json,
    readable_head,
    visible_items,
)
from replicator.gossip.origins.decisions import decision_of
from replicator.gossip.origins.schema import check_entry
from replicator.gossip.protocol.signatures import Verifier
from replicator.units import plural


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result for one origin, or for the whole file if ``cluster`` is empty."""

    cluster: str
    entries: int
    signature: str
    """``trusted`` (chains to the bundle), ``bad`` or ``unread``."""
    problems: tuple[Problem, ...] = ()

    @property
    def good(self) -> bool:
        return not self.problems

    def to_json(self) -> Json:
        """Return the row that ``snapshot verify`` prints."""
        return {
            "cluster": self.cluster,
            "entries": self.entries,
            "good": self.good,
            "problems": [{"code": item.code, "message": item.message} for item in self.problems],
            "signature": self.signature,
        }


@dataclass(slots=True)
class _Claim:
    """One cluster's entries in a snapshot, and their problems."""

    entries: list[Entry] = field(default_factory=list)
    problems: list[Problem] = field(default_factory=list)
    valid: bool = True
    """Whether every entry passed schema validation and can be rendered."""

    def add(self, index: int, entry: Entry, cluster: str, row: Json, *, legacy: bool) -> None:
        """Record and validate ``entry``, decoded from the file's ``entries[index]``."""
        self.entries.append(entry)
        element, _, op, value = entry
        try:
            check_entry(cluster, element, op, value)
        except ProtocolError as error:
            self.valid = False
            self.problems.append(Problem(error.code, f"entries[{index}]: {error.message}"))
            return
        different = different_entry_fields(entry, entry_json(entry), row, legacy=legacy)
        if different:
            message = f"entries[{index}]: {different} does not match the raw bytes"
            self.problems.append(Problem("readable_differs", message))


def _named_cluster(row: Json) -> str:
    """Return the cluster that an undecodable row claims to belong to, or an empty string."""
    match row.get("element"):
        case [_, str(cluster), *_]:
            return cluster
        case _:
            return ""


def _claims(snapshot: Snapshot) -> dict[str, _Claim]:
    claims: dict[str, _Claim] = {}
    for index, row in enumerate(snapshot.entries):
        try:
            entry = decode_raw(row["raw"])
            cluster = owner_of(entry)
        except ValueError as error:
            claim = claims.setdefault(_named_cluster(row), _Claim())
            claim.problems.append(Problem("bad_entry", f"entries[{index}]: {error}"))
        else:
            claims.setdefault(cluster, _Claim()).add(
                index, entry, cluster, row, legacy=snapshot.legacy
            )
    return claims


def _rebuilt(head: Head, claim: _Claim) -> tuple[OriginSet | None, list[Problem]]:
    """Rebuild an origin's set (None on failure) and list its mismatches with the head."""
    repeated = [
        key for key, times in Counter(entry[0] for entry in claim.entries).items() if times > 1
    ]
    if repeated:
        return None, [Problem("repeated", f"{plural(len(repeated), 'duplicate element')}")]
    problems = []
    later = sum(1 for entry in claim.entries if entry[1] > head.stamp)
    if later:
        message = f"{plural(later, 'entry', 'entries')} newer than the head"
        problems.append(Problem("beyond_head", message))
    rebuilt = OriginSet.restored(head.version, head.floor, claim.entries)
    if len(rebuilt) != head.count:
        message = f"the entry count is {len(rebuilt)}, but the signed count is {head.count}"
        problems.append(Problem("count_differs", message))
    if rebuilt.root() != head.root:
        message = (
            f"the root is {rebuilt.root().hex()[:16]}, "
            f"but the signed root is {head.root.hex()[:16]}"
        )
        problems.append(Problem("root_differs", message))
    return rebuilt, problems


def _head_problems(stated: StatedOrigin, head: Head) -> list[Problem]:
    if stated.cluster != head.origin:
        message = f"the head belongs to {head.origin}"
        return [Problem("wrong_origin", message)]
    different = different_fields(readable_head(head), stated.readable)
    message = f"{different} does not match the signed head"
    return [Problem("readable_differs", message)] if different else []


def _verdict(
    stated: StatedOrigin, claim: _Claim, verifier: Verifier
) -> tuple[Verdict, OriginSet | None]:
    problems = list(claim.problems)
    entries = len(claim.entries)
    try:
        head, record = decode_origin(stated)
    except (ValueError, ProtocolError) as error:
        problems.append(Problem("bad_head", f"head or record cannot be read: {error}"))
        return Verdict(stated.cluster, entries, "unread", tuple(problems)), None
    problems.extend(_head_problems(stated, head))
    signature = "trusted"
    try:
        verifier.verify(head, record)
    except ProtocolError as error:
        signature = "bad"
        problems.append(Problem(error.code, error.message))
    rebuilt, wrong = _rebuilt(head, claim)
    problems.extend(wrong)
    shown = rebuilt if claim.valid and head.origin == stated.cluster else None
    return Verdict(stated.cluster, entries, signature, tuple(problems)), shown


def _without_head(cluster: str, claim: _Claim) -> Verdict:
    """Return the verdict for entries whose cluster is missing from the snapshot's origins."""
    problems = list(claim.problems)
    count = len(claim.entries)
    if count:
        problems.append(
            Problem("no_head", f"{plural(count, 'entry', 'entries')} without a signed head")
        )
    return Verdict(cluster, count, "unread", tuple(problems))


def verify(snapshot: Snapshot, verifier: Verifier) -> list[Verdict]:
    """Verify every origin of ``snapshot``, in file order.

    Verdicts for entries without a head and for mismatched items come last. An origin that was
    removed with all its entries is detected only if it exported the snapshot.
    """
    claims = _claims(snapshot)
    verdicts = []
    items = []
    complete = True
    known: set[str] = set()
    for stated in snapshot.origins:
        claim = claims.pop(stated.cluster, _Claim())
        if stated.cluster in known:
            claim.problems.append(Problem("repeated", "the origin is given more than once"))
        known.add(stated.cluster)
        verdict, elements = _verdict(stated, claim, verifier)
        verdicts.append(verdict)
        complete = complete and elements is not None
        items.extend(visible_items(stated.cluster, elements) if elements is not None else [])
    verdicts.extend(_without_head(cluster, claim) for cluster, claim in sorted(claims.items()))
    problems: list[Problem] = []
    if complete and not same_items(items, snapshot.items):
        message = f"items ({len(snapshot.items)}) do not match the visible entries ({len(items)})"
        problems.append(Problem("readable_differs", message))
    problems += _missing_origin(snapshot, {verdict.cluster for verdict in verdicts})
    problems += _kept_decision_problems(snapshot, verifier)
    if problems:
        verdicts.append(Verdict("", len(snapshot.items), "unread", tuple(problems)))
    return verdicts


def _missing_origin(snapshot: Snapshot, clusters: set[str]) -> Iterator[Problem]:
    if not clusters:
        yield Problem("no_head", "it has no signed state, so there is nothing to verify")
    elif snapshot.cluster and snapshot.cluster not in clusters:
        yield Problem("no_head", f"it lacks the state of {snapshot.cluster}, which exported it")


def _kept_decision_problems(snapshot: Snapshot, verifier: Verifier) -> Iterator[Problem]:
    """Check the decisions that no head covers against their operators' signatures."""
    for index, row in enumerate(snapshot.kept_decisions):
        try:
            element, _, _, value = decode_raw(str(row.get("raw")))
            if (decision := decision_of(element, value)) is None:
                yield Problem("bad_entry", f"{KEPT_DECISIONS}[{index}] is not a decision")
            else:
                verifier.verify_operator(decision.word)
        except (ValueError, ProtocolError) as error:
            yield Problem("bad_entry", f"{KEPT_DECISIONS}[{index}]: {error}")
