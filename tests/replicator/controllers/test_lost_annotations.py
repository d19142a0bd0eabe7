"""An annotation is lost if its object is replaced, and not if a user removes it."""

import random

import pytest

from clusters.names import Reference
from replicator.checkpoint.document import Checkpoint, decode, encode
from replicator.controllers.lost_annotations import Annotated, LostAnnotations, SavedAnnotation

CART = Reference("ServiceImport", "shop", "cart")
POLICY = {"replicator.dev/failover": "west,*"}


class Leader(LostAnnotations):
    def __init__(self):
        self.now = 0.0
        super().__init__(lambda: self.now)

    def sees(self, uid, values=(), ref=CART):
        self.update(ref, Annotated(uid, dict(values), is_saved=True))
        return self

    def advice(self):
        return [one.cure.split("`")[1] for one in self.problems()]


def test_a_loss_outlasts_further_replacements_and_ends_with_any_value():
    leader = Leader().sees("a", POLICY)
    leader.update(CART, None)
    assert leader.advice() == []
    assert leader.sees("b").sees("c").advice() == [
        "kubectl -n shop annotate serviceimport cart 'replicator.dev/failover=west,*'"
    ]
    assert leader.sees("c", dict.fromkeys(POLICY, "all")).advice() == []
    assert leader.sees("c").sees("d").advice() == []


@pytest.mark.parametrize(("hours", "count"), [(71.9, 1), (72.1, 0)])
def test_a_loss_is_reported_for_72_hours(hours, count):
    leader = Leader().sees("a", POLICY).sees("b")
    leader.now = hours * 3600
    assert (len(leader.advice()), len(leader.saved())) == (count, count)


@pytest.mark.parametrize("listed_first", [False, True])
@pytest.mark.parametrize(
    ("uid", "values", "lost"), [("a", {}, False), ("b", POLICY, False), ("b", {}, True)]
)
def test_a_new_leader_reports_what_was_lost_while_no_agent_ran(listed_first, uid, values, lost):
    stored = encode(Checkpoint(annotations=Leader().sees("a", POLICY).saved()), "prod/east")
    leader = Leader().sees(uid, values) if listed_first else Leader()
    leader.restore(decode(stored, "prod/east").annotations)
    assert bool(leader.sees(uid, values).advice()) == lost


def test_a_busy_namespace_does_not_displace_the_records_of_another():
    leader = Leader().sees("a", POLICY).sees("b")
    for number in range(5001):
        ref = Reference("ServiceImport", "previews", f"pr-{number}")
        leader.sees("a", POLICY, ref).sees("b", ref=ref)
    leader.now = 60
    namespaces = [one.namespace for one in leader.saved()]
    assert (len(namespaces), namespaces.count("shop"), len(leader.advice())) == (2000, 1, 5001)


def test_annotations_that_do_not_fit_leave_the_rest_of_the_checkpoint():
    huge = SavedAnnotation(*CART, "a", "key", random.Random(0).randbytes(1 << 20).hex())
    stored = encode(Checkpoint(stale_since={"west": 1}, annotations=(huge,)), "prod/east")
    assert decode(stored, "prod/east") == Checkpoint(stale_since={"west": 1})
