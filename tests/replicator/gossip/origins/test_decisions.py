"""The encoding of decisions, their ranking, and their effect on traffic."""

from contextlib import suppress
from dataclasses import replace
from itertools import permutations
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusters.model import ServiceKey
from crdt import pack
from crdt.entries import ADD
from replicator.errors import InputError
from replicator.gossip.origins.decisions import (
    ADMITTED,
    AS_CONFIGURED,
    DRAIN,
    DRAINED,
    DRAINED_LAST,
    FORGOTTEN,
    FULL_WEIGHT,
    MEMBER,
    MOST_BYTES,
    MOST_NUMBER,
    SETTINGS,
    STALE,
    UNDRAINED,
    WEIGHT,
    Decision,
    Rules,
    Setting,
    Subject,
    Topic,
    Traffic,
    counting,
    decision_of,
    described,
    is_decision,
    last_epoch,
    outdoing,
    parse,
    subject_of,
    takes,
)
from replicator.gossip.origins.schema import DECISION, ENDPOINT, check_entry
from tests.support.decisions import decision
from tests.support.replica_mesh import CART

TOPICS: tuple[Topic, ...] = (
    (MEMBER, Subject("mesa")),
    (DRAIN, Subject("mesa")),
    (DRAIN, Subject("mesa", "shop", "cart")),
    (WEIGHT, Subject("mesa")),
    (STALE, Subject()),
    (STALE, Subject("", "shop", "cart")),
)


@st.composite
def decisions(draw: st.DrawFn) -> Decision:
    """Generate a decision about one of a few subjects."""
    kind, subject = draw(st.sampled_from(TOPICS))
    weights: st.SearchStrategy[Setting] = st.integers(0, FULL_WEIGHT)
    setting = draw(weights if kind == WEIGHT else st.sampled_from(SETTINGS[kind]))
    order, epoch = draw(st.integers(1, 3)), draw(st.integers(0, 3))
    reason, until = draw(st.text(max_size=9)), draw(st.integers(0, 9))
    by = draw(st.sampled_from(("kim", "lee")))
    return decision(kind, subject, setting, order, by, epoch=epoch, reason=reason, until=until)


@given(st.lists(decisions(), max_size=4))
def test_winning_decision_does_not_depend_on_order_or_duplicates(found: list[Decision]) -> None:
    whole = counting(found)
    for order in permutations(found):
        assert counting(order) == whole
    assert counting([*found, *found, *whole.values()]) == whole
    half = counting(found[:2])
    assert counting([*half.values(), *counting(found[2:]).values()]) == whole
    for topic, counts in whole.items():
        assert counts.rank == max(one.rank for one in found if one.topic == topic)


@given(decisions())
def test_decision_round_trips_through_its_element_and_json(made: Decision) -> None:
    element = made.element("tundra")
    check_entry("tundra", element, ADD, made.value)
    assert is_decision(element)
    assert decision_of(element, made.value) == made
    assert parse(described(made)) == made


@given(decisions(), decisions())
def test_new_decision_outranks_the_existing_one_on_the_same_subject(
    known: Decision, wanted: Decision
) -> None:
    made = outdoing(replace(wanted, kind=known.kind, subject=known.subject), known)
    assert made.rank > known.rank
    assert made.epoch >= known.epoch
    last = replace(known, order=MOST_NUMBER)
    assert outdoing(wanted, last).order == MOST_NUMBER


@pytest.mark.extended
@pytest.mark.covers("P52")
@given(decisions(), st.data())
def test_malformed_decision_is_ignored_or_rejected_without_crashing(
    made: Decision, data: st.DataObject
) -> None:
    element = made.element("tundra")
    anything = st.none() | st.integers(-5, 2**63 - 1) | st.text(max_size=3) | st.binary(max_size=3)
    nested = st.recursive(anything, lambda inner: st.lists(inner, max_size=10), max_leaves=12)
    found = decision_of(element, pack(data.draw(nested)))
    assert found is None
    document = described(made)
    name = data.draw(st.sampled_from(sorted(document)))
    changed = document | {name: data.draw(nested | st.dictionaries(st.text(), anything))}
    with suppress(InputError):
        parse(changed)


@pytest.mark.parametrize(
    "key",
    [
        [DECISION, "fjord", MEMBER, "Not a label", "", ""],
        [DECISION, "fjord", MEMBER, "", "", ""],
        [DECISION, "fjord", MEMBER, "mesa", "shop", "cart"],
        [DECISION, "fjord", DRAIN, "mesa", "shop", ""],
        [DECISION, "fjord", DRAIN, "mesa", 5, {}],
        [DECISION, "fjord", STALE, "mesa", "", ""],
        [DECISION, "fjord", "mirror", "mesa", "", ""],
        [DECISION, "fjord", [], "mesa", "", ""],
        [DECISION, "fjord", MEMBER, "mesa"],
        [ENDPOINT, "fjord", MEMBER, "mesa", "", ""],
        [128, "fjord", MEMBER, "mesa", "", ""],
    ],
)
def test_element_with_an_invalid_kind_or_subject_is_not_a_decision(key: list[Any]) -> None:
    for kind, setting in ((MEMBER, FORGOTTEN), (DRAIN, DRAINED), (STALE, "keep")):
        assert decision_of(pack(key), decision(kind, Subject("mesa"), setting).value) is None


def test_oversized_decision_is_rejected() -> None:
    made = decision(MEMBER, Subject("mesa"), FORGOTTEN)
    large = replace(made, chain=(b"x" * MOST_BYTES,))
    assert decision_of(large.element("fjord"), large.value) is None
    with pytest.raises(InputError):
        parse(described(large))


def test_forgetting_blocks_all_epochs_and_admitting_allows_only_higher_ones() -> None:
    forget = outdoing(decision(MEMBER, Subject("mesa"), FORGOTTEN, epoch=3), None)
    admit = outdoing(decision(MEMBER, Subject("mesa"), ADMITTED), forget)
    assert [takes(None, epoch) for epoch in (0, 1)] == [True, True]
    assert [takes(forget, epoch) for epoch in (3, 4)] == [False, False]
    last = last_epoch(3)
    assert [takes(admit, epoch) for epoch in (3, 4, last, last + 1)] == [False, True, True, False]


@pytest.mark.parametrize(
    ("asked", "named"),
    [
        ((DRAIN, None, None), "'None' is not a cluster id"),
        ((DRAIN, "Not a label", None), "is not a cluster id"),
        ((DRAIN, "mesa", "shop"), "'shop' is not NAMESPACE/SERVICE"),
        ((DRAIN, "mesa", 7), "'7' is not NAMESPACE/SERVICE"),
        ((STALE, None, "shop/Cart!"), "is not NAMESPACE/SERVICE"),
    ],
)
def test_invalid_decision_subject_is_named_in_the_error(
    asked: tuple[Any, Any, Any], named: str
) -> None:
    with pytest.raises(InputError) as caught:
        subject_of(*asked)
    assert named in caught.value.message
    assert caught.value.cure


# ---- traffic -----------------------------------------------------------------------------------


def rules(*decided: tuple[str, Subject, Setting]) -> Rules:
    """Return the rules that result from the given decisions."""
    return Rules(counting(decision(*one) for one in decided))


ONE = Subject("mesa", "shop", "cart")
STOCK = ServiceKey("shop", "stock")


def test_service_is_drained_by_its_own_or_its_clusters_drain() -> None:
    one = rules((DRAIN, ONE, DRAINED))
    assert one.traffic("mesa", CART).drained
    assert not one.traffic("mesa", STOCK).drained
    assert not one.traffic("fjord", CART).drained
    whole = (DRAIN, Subject("mesa"), DRAINED)
    assert rules(whole, (DRAIN, ONE, UNDRAINED)).traffic("mesa", CART).drained
    assert rules(whole, (DRAIN, ONE, DRAINED_LAST)).traffic("mesa", CART).last
    assert rules((DRAIN, Subject("mesa"), UNDRAINED)).traffic("mesa", CART) == Traffic()


def test_service_weight_overrides_the_cluster_weight() -> None:
    both = rules((WEIGHT, Subject("mesa"), 30), (WEIGHT, ONE, 100))
    assert both.traffic("mesa", CART).weight == 100
    assert both.traffic("mesa", STOCK).weight == 30


def test_stale_policy_of_a_service_overrides_the_global_one() -> None:
    one = Subject("", "shop", "cart")
    found = rules((STALE, Subject(), "withdraw"), (STALE, one, AS_CONFIGURED))
    assert found.stale_policy(CART) is None
    assert found.stale_policy(STOCK) == "withdraw"
    assert found.stale_policies == {"withdraw"}
    assert rules().stale_policy(CART) is None
