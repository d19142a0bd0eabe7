"""T1 and T2: any valid endpoints from a peer are written once and never crash the planner."""

from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from clusters.model import ChangeOp, ExportedService, Manifest, ServiceKey
from clusters.slices.plan import full_plan
from clusters.slices.plan_cache import PlanCache
from crdt import Change, OriginSet, Version, pack
from crdt.entries import ADD, REMOVE
from replicator.gossip.origins.elements import export_entry
from replicator.gossip.origins.schema import ENDPOINT, check_entry
from replicator.gossip.origins.service_index import Read, ServiceIndex

CART = ServiceKey("shop", "cart")
Row = tuple[bytes, bytes | None]
"""An element and its value, None for one that is removed."""
HTTP, DNS = ["http", 80, "TCP", None], ["dns", 53, "UDP", None]


def endpoint_row(address: str, ports: list[Any] | None, value: list[Any] | None) -> Row:
    """Encode an endpoint as an element and a value."""
    element = pack([ENDPOINT, "mesa", CART.namespace, CART.name, address, ports])
    return element, None if value is None else pack(value)


ports = st.sampled_from([HTTP, [*HTTP, "of a newer version"], DNS, ["http", 81, "TCP", "x"]])
rows = st.builds(
    endpoint_row,
    st.sampled_from(["10.0.0.1", "10.0.0.2", "10.0.0.3", "fd00:db8::1"]),
    st.none() | st.lists(ports, min_size=1, max_size=3),
    st.none()
    | st.builds(
        lambda flags, name: [flags, name, None, None, None],
        st.integers(0, 7),
        st.sampled_from([None, "a", "b", "no name"]),
    ),
)


@pytest.mark.covers("P62", "T1")
@settings(max_examples=300, deadline=None)
@given(st.lists(st.lists(rows, min_size=1, max_size=5), min_size=1, max_size=5))
@example(
    [
        [
            endpoint_row("10.0.0.1", [HTTP], [3, "a", None, None, None]),
            endpoint_row("10.0.0.1", [[*HTTP, 1]], [3, "b", None, None, None]),
        ]
    ]
)
@example(
    [
        [
            endpoint_row("10.0.0.1", [HTTP, DNS], [3, None, None, None, None]),
            endpoint_row("10.0.0.1", [DNS, HTTP], [0, None, None, None, None]),
        ]
    ]
)
def test_replanning_arbitrary_remote_endpoints_changes_no_written_slice(
    steps: list[list[Row]],
) -> None:
    """A newer version can append fields to a port, so two elements can decode to one endpoint."""
    elements = OriginSet()
    element, value = export_entry("mesa", CART, ExportedService())
    elements.advance([(element, 1, ADD, value)], version=Version(1, 1), floor=0)
    index, last, memory = ServiceIndex(elements), Read(), PlanCache()
    slices: dict[str, Manifest] = {}
    for step in steps:
        for element, value in step:
            held, stamp = elements.get(element), elements.version.stamp + 1
            if held is None and value is None:
                continue
            op, content = (REMOVE, pack(None)) if value is None else (ADD, value)
            check_entry("mesa", element, op, content)
            elements.advance([(element, stamp, op, content)], version=Version(1, stamp), floor=0)
            index.apply([Change(element, None if held is None else held[1], value, stamp)])
        for again in (False, True):
            plan = full_plan(
                CART,
                {"mesa": index.recall(CART, last)},
                tuple(slices.values()),
                deletable=lambda _: True,
                memory=memory,
            )
            assert not (again and plan.changes)
            for change in plan.changes:
                if change.op is ChangeOp.DELETE:
                    del slices[change.name]
                else:
                    slices[change.name] = change.manifest
