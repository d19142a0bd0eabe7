"""Layers and blocks behave like a dictionary and a sorted list."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from replicator.gossip.origins.copy_on_write import BLOCK, Layer, put_all

keys = st.integers(0, 5)
steps = st.lists(st.tuples(keys, st.none() | st.integers()), max_size=20)


@given(st.dictionaries(keys, st.integers()), steps)
def test_layer_acts_as_a_dict_and_leaves_its_base_unchanged_until_merged_into_it(
    before: dict[int, int], changes: list[tuple[int, int | None]]
) -> None:
    under, plain = dict(before), dict(before)
    layer = Layer(under)
    for key, value in changes:
        if value is None:
            assert layer.pop(key, None) == plain.pop(key, None)
        else:
            layer[key] = plain[key] = value
        assert dict(layer) == plain
        assert len(layer) == len(plain)
        assert under == before
    assert layer.settled() is under
    assert under == plain


@pytest.mark.parametrize("batch", [1, 20, BLOCK, BLOCK + 1])
def test_batches_are_inserted_in_order_into_bounded_blocks(batch):
    items = [number.to_bytes(2, "little") for number in range(2 * BLOCK)]
    blocks = ()
    for start in range(0, len(items), batch):
        blocks = put_all(blocks, items[start : start + batch])
        assert max(map(len, blocks)) <= BLOCK
    assert [item for block in blocks for item in block] == sorted(items)
