"""An annotation is lost if its object is replaced, and not if a user removes it."""

import random

import pytest

from clusters.names import Reference
from replicator.failover.checkpoint.document import Checkpoint, decode, encode
from replicator.failover.controllers.notices.lost_annotations import (
    Annotated,
    LostAnnotations,
    SavedAnnotation,
)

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


@pytest.mark.parametrize("namespaces_remain", [False, True])
def test_deleted_previews_do_not_displace_existing_objects(namespaces_remain):
    leader = Leader()
    for number in range(20):
        leader.sees("a", POLICY, Reference("ServiceImport", "payments", f"api-{number}"))
    for number in range(2100):
        ref = Reference("ServiceImport", f"pr-{number}", "web")
        leader.sees("a", POLICY, ref).update(ref, None)
        if namespaces_remain:
            leader.sees("a", ref=ref._replace(kind="Service"))
    namespaces = [one.namespace for one in leader.saved()]
    assert (len(namespaces), namespaces.count("payments")) == (2000, 20)


def test_a_new_deletion_displaces_those_that_earlier_leaders_saved():
    leader = Leader()
    rows = (("ServiceImport", f"test-{number}", "web") for number in range(2000))
    leader.restore(SavedAnnotation(*row, "a", "key", "value") for row in rows)
    leader.sees("a", POLICY).update(CART, None)
    assert "shop" in {one.namespace for one in leader.saved()}


@pytest.mark.parametrize(("deleted", "kept"), [(199, 199), (201, 200)])
def test_a_busy_namespace_leaves_room_for_deleted_objects_of_a_namespace_in_use(deleted, kept):
    leader = Leader()
    for number in range(2000):
        leader.sees("a", POLICY, Reference("ServiceImport", "busy", f"api-{number}"))
    for number in range(deleted):
        ref = CART._replace(name=f"cart-{number}")
        leader.sees("a", POLICY, ref).update(ref, None)
    assert {one.namespace for one in leader.saved()} == {"busy"}
    namespaces = [one.namespace for one in leader.sees("a").saved()]
    assert (len(namespaces), namespaces.count("shop")) == (2000, kept)


def test_annotations_that_do_not_fit_leave_the_rest_of_the_checkpoint():
    huge = SavedAnnotation(*CART, "a", "key", random.Random(0).randbytes(1 << 20).hex())
    stored = encode(Checkpoint(stale_since={"west": 1}, annotations=(huge,)), "prod/east")
    assert decode(stored, "prod/east") == Checkpoint(stale_since={"west": 1})
