"""Properties of slice planning for any endpoints, history and damage."""

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from clusters.model import ChangeOp, Endpoint, Manifest
from tests.clusters.makers import CART, endpoint_sets, json_values
from tests.clusters.slices.slice_store import Remote, SliceStore, endpoint, no, yes
from tests.support.slice_writes import plan

REMOTES = st.dictionaries(st.sampled_from(["mesa", "tundra", "atoll"]), endpoint_sets, max_size=3)


def wanted(remote: Remote) -> dict[str, set[str]]:
    """Return the addresses and ports that the slices must have for ``remote``, by cluster."""
    found = {
        cluster: {f"{item.address} {item.ports}" for item in endpoints}
        for cluster, endpoints in remote.items()
    }
    return {cluster: names for cluster, names in found.items() if names}


@pytest.mark.extended
@settings(max_examples=60, deadline=None)
@given(
    history=st.lists(REMOTES, min_size=1, max_size=4),
    limit=st.integers(1, 5),
)
def test_applying_a_plan_converges_to_the_desired_endpoints(
    history: list[dict[str, list[Endpoint]]], limit: int
) -> None:
    server = SliceStore(limit=limit)
    for remote in history:
        writable = {
            cluster: [replace(item, hostname=None) for item in endpoints]
            for cluster, endpoints in remote.items()
        }
        for shape in (writable, remote):
            server.sync(shape)
            assert server.plan(shape) == []
            held = {cluster: len(names) for cluster, names in server.holds().items()}
            assert held == {cluster: len(names) for cluster, names in wanted(shape).items()}


@pytest.mark.extended
@pytest.mark.covers("M9")
@settings(max_examples=60, deadline=None)
@given(REMOTES, REMOTES, st.integers(1, 5))
def test_a_plan_keeps_every_address_while_deletions_are_not_allowed(
    before: dict[str, list[Endpoint]], after: dict[str, list[Endpoint]], limit: int
) -> None:
    server = SliceStore(limit=limit)
    server.sync(before)
    held = server.holds()
    server.limit = 1000
    server.sync(after, no)
    for cluster, names in held.items():
        assert set(names) <= set(server.holds()[cluster])
    assert server.plan(after, no) == []


@pytest.mark.extended
@given(endpoint_sets, st.data())
def test_a_plan_is_independent_of_input_order(
    endpoints: list[Endpoint], data: st.DataObject
) -> None:
    server = SliceStore(limit=3)
    server.sync({"mesa": endpoints[: len(endpoints) // 2]})
    shuffled = data.draw(st.permutations(endpoints))
    observed = data.draw(st.permutations(list(server.objects.values())))
    one = server.plan({"mesa": endpoints})
    two = plan(CART, {"mesa": shuffled}, observed, limit=server.limit, deletable=yes)
    assert one == two


@pytest.mark.extended
@given(
    st.dictionaries(st.sampled_from(["addressType", "ports", "endpoints", "x"]), json_values),
    st.dictionaries(st.sampled_from(["labels", "annotations"]), json_values),
)
def test_an_arbitrarily_damaged_slice_is_repaired(
    fields: Manifest, metadata: dict[str, Any]
) -> None:
    server = SliceStore()
    remote = {"mesa": [endpoint(0), endpoint(1)]}
    server.sync(remote)
    found = server.only()
    found.update(fields)
    found["metadata"].update(metadata)
    changes = server.plan(remote)
    assert len(changes) <= 2
    is_storable = "\\ud800" not in repr((fields, metadata))  # An API server holds only UTF-8.
    if is_storable and all(change.op is ChangeOp.UPDATE for change in changes):
        for change in changes:
            server.apply(change)
        assert server.plan(remote) == []
