"""The format of closing orders."""

import gzip
import json
from ipaddress import IPv6Address
from pathlib import Path
from random import Random

import pytest

from replicator.dataplane.node_agent.orders import (
    KEY,
    MAX_STORED_BYTES,
    Document,
    Order,
    Target,
    decode,
    encode,
    encode_fitting,
)
from tests.replicator.dataplane.node_agent.example_orders import (
    ALL,
    NARROW,
    NOW,
    OUTAGE,
    PLANNED,
)
from tests.support.slow_cases import slow_after_first

RECORDED = Path(__file__).parents[3] / "data" / "orders"
WITH_DIRECT = Document(
    NOW,
    (OUTAGE._replace(direct=frozenset({"10.2.0.1"})), NARROW, PLANNED),
    nodes=12,
    agents=frozenset({"10.1.0.7"}),
)


def recorded():
    return json.loads((RECORDED / "orders-2-revision-2.json").read_bytes())


def entry(fields):
    return gzip.compress(json.dumps(fields).encode())


def test_orders_are_written_and_read_as_recorded():
    assert json.loads(gzip.decompress(encode(WITH_DIRECT)[KEY])) == recorded()
    assert decode({KEY: entry(recorded())}) == WITH_DIRECT


def test_a_config_map_without_entries_has_no_orders():
    assert decode({}) == decode({KEY: b""}) == Document()


def test_unknown_fields_and_causes_leave_the_other_orders_readable():
    fields = recorded() | {"added": 1}
    fields["orders"][0]["added"] = 1
    fields["orders"][1] = {"cause": "added"}
    assert decode({KEY: entry(fields)}).orders == (WITH_DIRECT.orders[0], PLANNED)


@pytest.mark.parametrize(
    "wrong",
    [{"port": "80"}, {"port": True}, {"service": []}, {"addresses": "::1"}, {"frontends": [1]}],
)
def test_a_field_of_the_wrong_type_is_rejected(wrong):
    fields = recorded()
    fields["orders"][0] |= wrong
    with pytest.raises(ValueError, match="malformed"):
        decode({KEY: entry(fields)})


def test_a_corrupt_or_newer_entry_is_rejected_with_its_cause():
    entries = encode(ALL)
    for data in (b"junk", entries[KEY][:-9]):
        with pytest.raises(ValueError, match="corrupt"):
            decode(entries | {KEY: data})
    with pytest.raises(ValueError, match="version 3 needs a newer node agent"):
        decode(entries | {KEY: entry({"version": 3})})


def incompressible_orders():
    rng = Random(1)
    for _ in range(500):
        addresses = frozenset(str(IPv6Address(rng.getrandbits(128))) for _ in range(100))
        yield OUTAGE._replace(addresses=addresses)


def shortest_orders():
    target = Target("a", "b", "c", "", "TCP", 1, outage=True, probe=True, since_ns=NOW, narrow=True)
    return [Order(target, (("", 1),), frozenset({"::1"}), frozenset({"::1"}))] * 30_000


@pytest.mark.extended
@pytest.mark.parametrize("make", slow_after_first([incompressible_orders, shortest_orders]))
def test_orders_beyond_the_size_limits_are_left_out_and_the_first_stay_readable(make):
    orders = tuple(make())
    entries, left_out = encode_fitting(Document(NOW, orders))
    assert 0 < left_out < len(orders) / 2
    assert sum(map(len, entries.values())) <= MAX_STORED_BYTES
    assert decode(entries).orders == orders[:-left_out]
