"""Closing orders between this version and the code of releases 1.3 to 1.7."""

import runpy
from base64 import b64encode
from types import SimpleNamespace

import pytest

from clusters.clock import SystemClock
from clusters.kubernetes.watch_decoder import Op
from replicator.node_agent.api import OrderWatch
from replicator.node_agent.orders import Document, encode
from tests.replicator.connections.dispatching import Region
from tests.replicator.node_agent.example_orders import ALL, NOW, OUTAGE, WITHOUT_NARROW
from tests.support.routing_harness import unreachable_in


@pytest.fixture(scope="module")
def old(source_of):
    """The module with the format of release 1.3, which imports nothing else from the project."""
    path = source_of("fd328b95") / "replicator/node_agent/orders.py"
    return SimpleNamespace(**runpy.run_path(str(path)))


def converted(old, document):
    def target(order):
        return old.Target(*(getattr(order.target, name) for name in old.Target._fields))

    orders = (old.Order(target(one), one.frontends, one.addresses) for one in document.orders)
    return old.Document(document.issued_ns, tuple(orders))


def written_by(old, document):
    return {old.KEY: old.encode(converted(old, document))}


def received(*writes):
    """Return what a node agent reads after each write. A write keeps the other entries."""
    documents, stored = [], {}
    watch = OrderWatch("replicator-system", "connections", documents.append, SystemClock())
    for entries in writes:
        stored |= {key: b64encode(data).decode() for key, data in entries.items()}
        watch.on_event(None, SimpleNamespace(op=Op.MODIFIED, manifest={"binaryData": stored}))
    return documents


def test_a_1_3_node_agent_reads_all_orders_except_narrow_outages(old):
    assert old.decode(encode(ALL)[old.KEY]) == converted(old, WITHOUT_NARROW)


def test_a_node_agent_reads_the_orders_of_a_1_3_leader(old):
    assert received(written_by(old, WITHOUT_NARROW)) == [WITHOUT_NARROW]


@pytest.mark.parametrize("skew_seconds", [-5, 5])
@pytest.mark.parametrize("orders", [(), (OUTAGE,)])
def test_a_node_agent_ignores_the_entry_that_a_rollback_leaves_behind(old, orders, skew_seconds):
    rolled_back = Document(NOW + skew_seconds * 10**9, orders)
    upgraded = ALL._replace(issued_ns=NOW + 10**10)
    writes = encode(ALL), written_by(old, rolled_back), encode(upgraded)
    assert received(*writes) == [ALL, rolled_back, upgraded]


@pytest.mark.parametrize(
    "release", ["b0fcd177", "2ac9c78a", "069e6751", "9fc5b7bc"], ids=["1.4", "1.5", "1.6", "1.7"]
)
async def test_an_older_node_agent_reads_the_orders_for_a_dead_node_as_a_narrow_outage(
    source_of, release
):
    decode = runpy.run_path(str(source_of(release) / "replicator/node_agent/orders.py"))["decode"]
    east = Region()
    east.publish_nodes("west", "a", "b", "a")
    east.router.set_paths({"west": unreachable_in(nodes="a")})
    await east.closed()
    [order] = decode(east.config_map.entries).orders
    assert order.addresses == {"10.2.0.1", "10.2.0.3"}
    assert (order.target.cluster, order.target.outage, order.target.narrow) == ("west", True, True)
