"""Finding the items that were added to and removed from a sequence."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from clusters.model import Edit, Endpoint, Endpoints, Port, turned_off
from clusters.moved import moved

ITEMS = [[number] for number in range(12)]
"""Distinct items."""
SEQUENCES = st.lists(st.sampled_from(ITEMS), unique_by=id)


@given(SEQUENCES, SEQUENCES)
def test_moved_returns_removed_and_added_items_in_order(
    before: list[list[int]], after: list[list[int]]
) -> None:
    gone, come = moved(before, after)
    assert list(gone.values()) == [one for one in before if one not in after]
    assert list(come.values()) == [one for one in after if one not in before]
    assert list(gone) == [id(one) for one in gone.values()]


PORTS = st.sampled_from([None, (Port("http", 80),), (Port("http", 81),)])
FRESH = st.builds(Endpoint, st.just("10.0.1.1"), PORTS, st.booleans())


@given(st.data())
def test_edited_endpoints_equal_endpoints_built_from_scratch(data: st.DataObject) -> None:
    first = before = Endpoints(data.draw(st.lists(FRESH, max_size=6)))
    for _ in range(3):
        plain, edits = list(before), list[Edit]()
        for _ in range(data.draw(st.integers(0, len(plain)))):
            edits.append((data.draw(st.integers(0, len(plain) - 1)), None))
            del plain[edits[-1][0]]
        for one in data.draw(st.lists(FRESH, max_size=3)):
            edits.append((data.draw(st.integers(0, len(plain))), one))
            plain.insert(edits[-1][0], one)
        after = before.edited(edits)
        assert list(after) == plain
        assert after.moved(before) == moved(before, after)
        assert after.moved(first) == moved(first, after)
        assert set(after.port_sets) == {one.ports for one in after}
        assert list(after.off) == [turned_off(one) for one in plain]
        assert after.off.moved(before.off) == moved(before.off, after.off)
        before = after
