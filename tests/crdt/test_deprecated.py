"""Code written for release 152549c. These tests also pass against that release."""

from copy import deepcopy
from hashlib import blake2b

import pytest

from crdt import (
    ZERO,
    Former,
    Head,
    MerkleDigest,
    Origin,
    OriginSet,
    Staging,
    StaleError,
    Version,
    VersionVector,
    pack,
)
from crdt.testing import Budget, check_laws, ours


def origin_set_of_size(count):
    entries = [(pack([1, n]), n + 1, 0, pack(n)) for n in range(count)]
    return OriginSet.restored(Version(1, count), 0, entries)


def test_version_vectors_merge_by_origin_and_shard():
    first, second = Origin("east"), Origin(cluster="east", shard=1)
    assert (first.shard, second.cluster, deepcopy(second).shard) == (0, "east", 1)
    assert isinstance(second, Origin)
    vector = VersionVector({first: Version(1, 5), second: ZERO})
    assert (len(vector), second in vector, vector[second]) == (1, False, ZERO)
    assert len({vector, vector.merge(vector)}) == 1
    assert "stamp=5" in repr(vector)
    check_laws(ours.version_vector(), budget=Budget(examples=10))


@pytest.mark.parametrize("count", [3, 2000])
def test_integrity_checks_pass_on_an_intact_set(count):
    elements = origin_set_of_size(count)
    assert all(map(elements.sound, range(16)))
    assert all(map(elements.vouched, [*elements.held(), b"absent"]))
    assert elements.nodes(0) == b"\0" + elements.root()
    assert not MerkleDigest([b"a" * 24]).holds(b"b" * 24)


def test_the_merkle_nodes_of_the_first_level_hash_to_the_root():
    elements = origin_set_of_size(200)
    children = bytearray(elements.nodes(1))
    del children[::33]
    assert blake2b(b"\1" + children, digest_size=32).digest() == elements.root()


@pytest.mark.parametrize("mends", [True, False])
def test_a_swap_at_the_committed_version_raises_stale_error_unless_it_is_a_repair(mends):
    elements = origin_set_of_size(3)
    head = Head(Origin("east"), 1, None, 3, 0, 3, elements.root(), 0, 0, b"")
    assert b"east" in head.canonical()
    assert not head.outdoes(head)
    staging = Staging(epoch=1, start=0, replaces=True, mends=mends)
    staging.lend(elements.held().items())
    staging.add(0, 3, [])
    if mends:
        assert isinstance(elements.swap(staging, head), Former)
    else:
        with pytest.raises(StaleError):
            elements.swap(staging, head)
