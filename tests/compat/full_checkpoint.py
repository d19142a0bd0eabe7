"""A checkpoint that uses every key of a revision, built with the code on ``PYTHONPATH``.

``python full_checkpoint.py FILE`` writes it in the format of that release.
"""

import sys
from dataclasses import replace
from pathlib import Path

from clusters.model import ServiceKey
from replicator.failover.checkpoint import document
from replicator.failover.checkpoint.document import KEY, REVISION, Checkpoint, encode
from replicator.failover.probing.groups import ServicePort
from replicator.failover.probing.saved_state import ACCEPTED, PathState
from replicator.failover.routing.model import (
    Cause,
    DataPath,
    Loss,
    Reachability,
    Verdict,
    VerdictScope,
)
from replicator.gossip.origins.decisions import Decision, Subject

OWNER = "prod/east"


CART = ServiceKey("shop", "cart")
DOWN = Verdict(Reachability.UNREACHABLE, 8, 1)
ZONE = VerdictScope(zone="a")


def full_checkpoint(revision):
    drain = Decision(
        "drain", Subject("west"), "drained", 2, "kim", 5, signature=b"s", chain=(b"c",)
    )
    decisions = (drain,)
    history = (replace(drain, order=1, at=2),)
    paths = {"west": _remote_path(revision)}
    if revision >= 3:
        delay = replace(drain, kind="close-connections", setting="30s")
        decisions = (delay, *decisions)
        history = (replace(delay, order=1, at=1), *history)
        paths["east"] = PathState(verdicts={ZONE: DOWN})
    added = dict(_added_fields(revision))
    return Checkpoint(decisions, history, paths, {"west": 9}, {"north": 1}, **added)


def _remote_path(revision):
    path = DataPath(Reachability.UNREACHABLE, 7, 2, "why")
    verdicts = {ServicePort(CART, 80, "IPv4").scope: ACCEPTED}
    if revision >= 2:
        verdicts[ZONE] = DOWN
    if revision >= 3:
        verdicts[VerdictScope(service=CART)] = DOWN
    if revision >= 4:
        verdicts[VerdictScope(service=CART, address="10.2.0.1")] = DOWN
        path = replace(path, loss=Loss(40, 8, severe=True, services=(CART,)))
    if revision >= 5:
        verdicts[VerdictScope(node="n1")] = DOWN
        path = replace(path, cause=Cause.TIMEOUT)
    if revision >= 7:
        path = replace(path, congested=frozenset({CART}))
    if revision >= 11:
        path = _with_doubts(path, revision)
    corroborated = frozenset({VerdictScope(), ZONE} if revision >= 6 else ())
    return PathState(path, outages=1, verdicts=verdicts, corroborated=corroborated)


def _with_doubts(path, revision):
    path = replace(path, refusing=frozenset({CART}))
    if REVISION >= 12:  # A service that refuses has never answered.
        path = replace(path, never_answered=path.refusing)
    if revision >= 12:
        silent = frozenset({ServiceKey("shop", "pay")})
        never_answered = path.refusing | silent
        path = replace(path, never_answered=never_answered, outdated=silent, all_outdated=True)
    return path


def _added_fields(revision):
    if revision >= 8:
        yield "pins", {"west": document.Pin("uid-west", 7)}
    if revision >= 9:
        policy = "ServiceImport", *CART, "uid", "replicator.dev/affinity", "local"
        yield "annotations", (document.SavedAnnotation(*policy),)
    if revision >= 10:
        yield "unanswered", frozenset({"south"})
        yield "heard", frozenset({"west"})
    if revision >= 11:
        yield "signers", {"west": document.Signer("key", "certificate")}
        yield "policies", {CART: document.KnownPolicy("uid", {"replicator.dev/failover": "west"})}
        yield "has_all_policies", True
        writer = document.SavedSuccession(document.WriterBasis.SELECTOR, "west", ("a",), ("b",))
        if revision >= 13:
            writer = writer._replace(stands_in_for="c")
        yield "writers", {document.Clients(CART, is_global=True): writer}
    if revision >= 13:
        held = document.KnownPolicy("service-uid", {"replicator.dev/failover": "north"})
        yield "failover_lists", {CART: held}


if __name__ == "__main__":
    Path(sys.argv[1]).write_bytes(encode(full_checkpoint(REVISION), OWNER)[KEY])
