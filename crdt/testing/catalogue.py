"""The list of all laws, and which of them apply to a given type."""

from dataclasses import replace

from crdt.testing import laws, server_laws
from crdt.testing import run_laws as runs
from crdt.testing.batches import BATCH, batch, joins_messages, joins_replies, may_join
from crdt.testing.laws import RunLaw, StateLaw
from crdt.testing.meanings import check_names, ignored_operations
from crdt.testing.mixed import MIXED, mixed_paths, paths
from crdt.testing.restored import round_trip
from crdt.testing.sharing import pure
from crdt.testing.subject import Crdt, Delivery

NAMES = (
    "equality",
    "commutative",
    "associative",
    "idempotent",
    "neutral",
    "any order",
    "pure",
    "ordered",
    "delta is state",
    "delta idempotent",
    "round trip",
    "inflation",
    "convergence",
    "delta convergence",
    "meaning",
    "operation convergence",
    "invariant",
    MIXED,
    BATCH,
)
"""All laws, in the order in which they are checked."""

_FIELDS = {
    "ordered": "order",
    "delta is state": "delta",
    "delta idempotent": "delta",
    "round trip": "form",
    "delta convergence": "delta",
    "meaning": "meaning",
    "operation convergence": "effect",
    "invariant": "invariant",
    MIXED: "mixed",
    BATCH: "batch",
}
"""The field of a ``Crdt`` that enables each law; the other laws need ``merge``."""
_OWN_MERGE = frozenset({"neutral", "pure", "delta is state"})
"""The laws that say nothing about a transfer of deltas that serves as the merge."""
_PEERS = frozenset(
    {"commutative", "associative", "idempotent", "neutral", "any order", "pure", "ordered"}
    | {"inflation", MIXED, BATCH}
)
"""The laws that require any two replicas to merge."""


def laws_of(field: str) -> frozenset[str]:
    """Return the laws that ``field`` enables."""
    return frozenset(name for name in NAMES if _FIELDS.get(name, "merge") == field)


def _path_need[S](crdt: Crdt[S], law: str) -> str | None:
    """Return what the description lacks if ``law`` is mixed paths or batch."""
    if law == MIXED and len(paths(crdt)) == 1:
        return "`effect`" if crdt.effect is None else "`merge`"
    if law == MIXED and not crdt.mixed:
        return "`mixed=True`"
    if law == BATCH and not joins_messages(crdt) and not joins_replies(crdt):
        return "`effect`" if crdt.effect is None and may_join(crdt) else "`batch`"
    return None


def skipped_laws[S](crdt: Crdt[S], *, operations: bool = True) -> dict[str, str]:
    """Map each law that cannot be checked to what would enable it.

    Set ``operations`` to False if the states are drawn from a strategy.
    """
    checked = {law.name for law in (*state_laws(crdt), *(run_laws(crdt) if operations else ()))}
    skipped = {}
    for name in NAMES:
        field = _FIELDS.get(name, "merge")
        if field in {"order", "delta"} and not crdt.merges:
            field = "merge"
        given = crdt.merges if field == "merge" else getattr(crdt, field) is not None
        given = given or name == BATCH  # an unset `batch` is checked too
        if crdt.server and name in _PEERS:
            skipped[name] = "peers; not applicable with `server`"
        elif crdt.only_deltas and name in _OWN_MERGE:
            skipped[name] = "`merge`"
        elif need := _path_need(crdt, name):
            skipped[name] = need
        elif name not in checked:
            skipped[name] = "operations instead of states" if given else f"`{field}`"
    return skipped


def coverage[S](crdt: Crdt[S], *, operations: bool = True) -> list[str]:
    """Describe, in lines for a person, what a check of all applicable laws leaves out."""
    groups: dict[str, list[str]] = {}
    for name, need in skipped_laws(crdt, operations=operations).items():
        if need not in {"`merge`", "`effect`"}:  # laws for the other kind of type are no gap
            groups.setdefault(need, []).append(name)
    lines = [f"  skipped (needs {need}): {', '.join(names)}" for need, names in groups.items()]
    if crdt.merges and crdt.has_view and crdt.equal is None:
        lines.append("  without `equal`, the laws compare only views and miss hidden differences")
    if operations and (ignored := ignored_operations(crdt)):
        lines.append(f"  `meaning` does not recognize and ignores: {', '.join(ignored)}")
    return lines


def state_laws[S](crdt: Crdt[S]) -> list[StateLaw[S]]:
    """Return the state laws that can be checked with the functions that ``crdt`` provides."""
    selected: list[StateLaw[S]] = [
        StateLaw("equality", "a state equals its own copy", laws.equality),
        StateLaw("commutative", "merge(a, b) equals merge(b, a)", laws.commutative),
        StateLaw(
            "associative", "merge(merge(a, b), c) equals merge(a, merge(b, c))", laws.associative
        ),
        StateLaw("idempotent", "repeating a merge changes nothing", laws.idempotent),
        StateLaw("neutral", "merging with a new replica changes nothing", laws.neutral),
        StateLaw(
            "any order",
            "reordered and duplicated states produce the same result",
            laws.any_order,
        ),
        StateLaw(
            "pure",
            "merge neither modifies its arguments nor shares mutable data with them",
            pure,
        ),
    ]
    if not crdt.merges:
        selected.clear()
    if crdt.order is not None:
        words = "merge is an upper bound in the type's order and is consistent with it"
        selected.append(StateLaw("ordered", words, laws.ordered))
    if crdt.delta is not None:
        words = "applying the deltas of a to b equals merge(b, a)"
        selected.append(StateLaw("delta is state", words, laws.delta_is_state))
        words = "applying a delta twice equals applying it once"
        selected.append(StateLaw("delta idempotent", words, laws.delta_idempotent))
    if crdt.form is not None:
        words = "a deserialized state compares, merges and updates like the original"
        selected.append(StateLaw("round trip", words, round_trip))
    selected = [law for law in selected if not (crdt.server and law.name in _PEERS)]
    return [law for law in selected if not (crdt.only_deltas and law.name in _OWN_MERGE)]


def run_laws[S](crdt: Crdt[S]) -> list[RunLaw[S]]:
    """Return the applicable laws about runs; none if the type has no operations.

    Raises ValueError if its ``meaning`` recognizes none of the operation names.
    """
    if not crdt.operations:
        return []
    check_names(crdt)
    return _server_laws(crdt) if crdt.server else _peer_laws(crdt)


def _invariant[S](crdt: Crdt[S]) -> list[RunLaw[S]]:
    if crdt.invariant is None:
        return []
    words = "every reachable state satisfies the invariant"
    return [RunLaw("invariant", words, runs.invariant, settles=True, watch=runs.validity)]


def _server_laws[S](crdt: Crdt[S]) -> list[RunLaw[S]]:
    words = "all replicas have the same view after the final sync"
    selected = [RunLaw[S]("convergence", words, server_laws.convergence, settles=True)]
    if crdt.delta is not None:
        words += ", if each message is a single delta"
        holds = server_laws.delta_convergence
        selected.append(RunLaw("delta convergence", words, holds, settles=True, deltas=True))
    if crdt.meaning is not None:
        words = "the server's view after the final sync matches the specified result"
        selected.append(RunLaw("meaning", words, server_laws.meaning, settles=True))
    return selected + _invariant(crdt)


def _peer_laws[S](crdt: Crdt[S]) -> list[RunLaw[S]]:
    selected: list[RunLaw[S]] = []
    if crdt.merges:
        words = "merging with an earlier state does not undo an operation"
        selected.append(RunLaw("inflation", words, runs.inflation))
        words = "all replicas have the same view after a full exchange"
        law = RunLaw[S]("convergence", words, runs.convergence, settles=True)
        selected.append(replace(law, watch=runs.agreement, end=runs.settled))
    if crdt.delta is not None:
        words = "exchanging deltas produces the same views as exchanging full states"
        selected.append(
            RunLaw("delta convergence", words, runs.delta_convergence, settles=True, deltas=True)
        )
    if crdt.meaning is not None:
        words = "each view matches the specified result of the operations it includes"
        law = RunLaw[S]("meaning", words, runs.meaning, settles=True)
        selected.append(replace(law, watch=runs.specification, end=runs.specified))
    if crdt.effect is not None:
        delivery = describe_delivery(crdt.delivery, duplicates=crdt.duplicates)
        words = f"replicas that applied the same messages have the same view ({delivery})"
        law = RunLaw[S]("operation convergence", words, runs.operation_convergence, drains=True)
        selected.append(replace(law, watch=runs.agreement, end=runs.drained))
    selected += _invariant(crdt)
    if not _path_need(crdt, MIXED):
        words = "the same operations give the same view, whichever paths they took"
        selected.append(RunLaw(MIXED, words, mixed_paths))
    if not _path_need(crdt, BATCH):
        words = "applying joined deltas equals applying them one by one"
        selected.append(RunLaw(BATCH, words, batch))
    return selected


def describe_delivery(delivery: Delivery, *, duplicates: bool) -> str:
    """Name a delivery guarantee in words."""
    order = {"causal": "causal order", "fifo": "FIFO order", "any": "any order"}[delivery]
    return f"{order}, {'with' if duplicates else 'without'} duplicates"
