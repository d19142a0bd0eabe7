"""Drains and weights: which endpoints stay ready."""

from collections.abc import Mapping

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusters.model import Endpoint, Endpoints, ServiceKey
from clusters.policy import IMPORT_DEFAULT
from replicator.failover.routing.decide import route
from replicator.failover.routing.model import Inputs
from replicator.failover.routing.weights import chosen
from replicator.gossip.origins.decisions import Traffic
from tests.support.conditions import condition_with

CART = ServiceKey("shop", "cart")
addresses = st.integers(1, 250).map(lambda n: f"10.20.1.{n}") | st.integers(1, 250).map(
    lambda n: f"fd00:db8::{n:x}"
)
endpoints = st.lists(
    st.builds(Endpoint, addresses, st.none(), ready=st.booleans()),
    max_size=12,
    unique_by=lambda endpoint: endpoint.address,
)
views = st.dictionaries(st.sampled_from(("fjord", "mesa", "tundra")), endpoints, max_size=3)
traffics = st.builds(
    Traffic,
    drained=st.booleans(),
    last=st.just(False),  # noqa: FBT003
    weight=st.integers(0, 100),
)


def steer(view, found: Mapping[str, Traffic], *, here: bool = False):
    endpoints = {name: Endpoints(view[name]) for name in view}
    endpoints["here"] = Endpoints([Endpoint("10.9.0.1", None)] * here)
    conditions = {
        name: condition_with(drained=one.drained, drain_last=one.last, weight=one.weight)
        for name, one in found.items()
    }
    parts = route(Inputs(CART, "here", IMPORT_DEFAULT, endpoints, conditions)).clusters
    return {name: list(parts[name].endpoints) if name in parts else [] for name in view}


def ready(view) -> set[tuple[str, str]]:
    return {(c, e.address) for c, found in view.items() for e in found if e.ready}


@pytest.mark.extended
@given(views, st.dictionaries(st.sampled_from(("fjord", "mesa", "tundra")), traffics))
def test_drains_and_weights_only_clear_readiness_and_leave_one_ready(
    view: dict[str, list[Endpoint]], found: dict[str, Traffic]
) -> None:
    shown = steer(view, found)
    assert ready(shown) <= ready(view)
    assert bool(ready(shown)) == bool(ready(view))
    for cluster, stated in view.items():
        kept = shown[cluster]
        assert [e.address for e in kept] == [e.address for e in stated]
        assert [e.terminating for e in kept] == [e.terminating for e in stated]


def test_endpoints_are_unchanged_without_a_decision() -> None:
    view = {"fjord": [Endpoint("10.20.1.4", None)]}
    assert steer(view, {}) == view


def test_drained_cluster_is_a_last_resort_only_without_local_endpoints() -> None:
    view = {"fjord": [Endpoint("10.20.1.4", None)]}
    for traffic in (Traffic(drained=True), Traffic(weight=0)):
        assert ready(steer(view, {"fjord": traffic})) == {("fjord", "10.20.1.4")}
        assert ready(steer(view, {"fjord": traffic}, here=True)) == set()


def test_last_resort_prefers_zero_weight_to_a_drain_and_excludes_a_drain_with_last() -> None:
    view = {"fjord": [Endpoint("10.20.1.4", None)], "mesa": [Endpoint("10.30.1.4", None)]}
    found = {"fjord": Traffic(drained=True), "mesa": Traffic(weight=0)}
    assert ready(steer(view, found)) == {("mesa", "10.30.1.4")}
    both = {"fjord": Traffic(drained=True), "mesa": Traffic(drained=True, last=True)}
    assert ready(steer(view, both)) == {("fjord", "10.20.1.4")}
    none = dict.fromkeys(view, Traffic(drained=True, last=True))
    assert ready(steer(view, none)) == set()


def test_a_cluster_that_serves_alone_ignores_its_weight_even_as_a_last_resort() -> None:
    view = {"fjord": [Endpoint("10.20.1.4", None), Endpoint("10.20.1.5", None)]}
    weighed = steer(view, {"fjord": Traffic(weight=50)})
    assert len(ready(weighed)) == 2
    assert steer(view, {"fjord": Traffic(drained=True, weight=50)}) == weighed


@given(st.sets(st.integers(1, 200), min_size=1, max_size=60), st.integers(1, 100))
def test_weight_selects_its_share_of_endpoints_rounded_up(numbers: set[int], weight: int) -> None:
    found = [Endpoint(f"10.20.1.{n}", None) for n in numbers]
    assert len(chosen(CART, "fjord", found, weight)) == -(-len(found) * weight // 100)


@given(st.sets(st.integers(1, 200), min_size=2, max_size=60), st.integers(0, 100), st.data())
def test_removing_an_endpoint_changes_the_selection_of_at_most_one_other(
    numbers: set[int], weight: int, data: st.DataObject
) -> None:
    found = [Endpoint(f"10.20.1.{n}", None) for n in sorted(numbers)]
    gone = data.draw(st.sampled_from(found))
    before = chosen(CART, "fjord", found, weight)
    after = chosen(CART, "fjord", [e for e in found if e is not gone], weight)
    assert len((before ^ after) - {gone.address}) <= 1


def test_weight_applies_to_each_address_family_separately() -> None:
    found = [
        *(Endpoint(f"10.20.1.{n}", None) for n in range(1, 5)),
        *(Endpoint(f"fd00:db8::{n}", None) for n in range(1, 3)),
    ]
    for cluster in ("fjord", "mesa", "steppe", "tundra"):
        stays = chosen(CART, cluster, found, 50)
        assert sorted(":" in address for address in stays) == [False, False, True]
