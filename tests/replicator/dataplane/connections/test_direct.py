"""Which direct connections the orders close, and how they are counted, from real routing."""

from dataclasses import replace
from itertools import product

import pytest

from clusters.model import Port, Priority, ServiceKey
from replicator.dataplane.connections.direct import closable
from replicator.dataplane.node_agent import orders, report
from replicator.dataplane.node_agent.report import Kept
from replicator.failover.routing.model import Output
from replicator.gossip.origins.decisions import Subject
from tests.clusters.makers import CART, object_of
from tests.replicator.dataplane.connections import census_fixtures
from tests.replicator.dataplane.connections.census_fixtures import flow
from tests.replicator.dataplane.connections.dispatching import DRAIN, WEST, Region
from tests.replicator.dataplane.node_agent.example_orders import OUTAGE
from tests.support.routing_harness import WEB, annotations

cluster_of, east = census_fixtures.cluster_of, census_fixtures.east
PEERS, POD = ServiceKey("shop", "peers"), ("10.2.0.1", 8080)
CLOSING = DRAIN, ("close-connections", Subject("west"), "0s")
IN_USE, MEMBER = "the route uses the endpoint", "members of a database keep their connections"


def add_peers(region, ports=WEB, **values):
    """Add a headless global Service that selects the same remote pods as shop/cart."""

    def view(key):
        if key == CART:
            return region.remote
        return {
            name: [replace(one, hostname=f"{name}-{n}", ports=ports) for n, one in enumerate(pods)]
            for name, pods in region.remote.items()
        }

    region.others.view, region.others.services = view, lambda: {CART, PEERS}
    listed = [{"name": one.name, "port": one.port} for one in ports or ()]
    spec = {"clusterIP": "None", "selector": {"app": "cart"}, "ports": listed}
    metadata = {"uid": "peers", "annotations": annotations({"global": "true", **values})}
    region.store.put(object_of("Service", "peers", metadata=metadata, spec=spec))


async def direct(region, seconds=0.0):
    """Write both services, and return the addresses whose direct connections are closed."""
    region.settle(seconds)
    for change in region.planner.plan(PEERS):
        if change.kind != "Event":
            region.store.apply(change)
    region.router.touch((PEERS,))
    await region.closed()
    return {address for order in region.document.orders for address in order.direct}


def drain(region):
    region.decide(*CLOSING)


def outage(region):
    region.set_unreachable("west")


@pytest.mark.parametrize("event", [drain, outage])
@pytest.mark.parametrize(
    ("peers", "closed"),
    [
        ({}, WEST),
        ({"ports": None}, WEST),
        ({"hostnames": "true", "close_connections_after": "never"}, set()),
        ({"hostnames": "true", "ports": (Port("peer", 7000),)}, WEST),
        ({"close_connections_after": "never"}, set()),
        ({"close_connections_after": "never", "ports": None}, set()),
        ({"failover": "west"}, set()),
    ],
    ids=lambda value: str(value) if isinstance(value, dict) else str(len(value)),
)
async def test_a_direct_connection_is_closed_only_if_the_second_service_would_close_it(
    event, peers, closed
):
    region = Region()
    add_peers(region, **peers)
    assert await direct(region) == set()
    event(region)
    assert await direct(region) == closed
    assert await region.closed() == WEST


@pytest.mark.parametrize("ports", [WEB, None], ids=["listed port", "no ports"])
@pytest.mark.parametrize(("event", "closed"), [(drain, set()), (outage, WEST)])
async def test_members_keep_their_names_and_lose_only_silent_connections_in_an_outage(
    event, closed, ports
):
    region = Region()
    add_peers(region, ports, hostnames="true")
    assert await direct(region) == set()
    event(region)
    assert await direct(region) == closed
    assert all(order.target.outage for order in region.document.orders if order.direct)
    assert region.router.route(PEERS, Output.GLOBAL).clusters["west"].endpoints.ready == len(WEST)


async def test_a_members_own_port_is_closed_in_an_outage_without_a_second_service():
    region = Region()
    add_peers(region, (Port("peer", 7000),), hostnames="true")
    await direct(region)
    outage(region)
    await direct(region)
    orders = [order for order in region.document.orders if order.target.port == 7000]
    assert [(order.direct, order.target.outage) for order in orders] == [(WEST, True)]


@pytest.mark.parametrize("others", ["absent", "unreachable"])
async def test_connections_to_members_stay_while_no_other_member_could_take_them(others):
    region = Region()
    if others == "absent":
        region.remote = {"west": region.remote["west"]}
    add_peers(region, (Port("peer", 7000),), hostnames="true")
    await direct(region)
    region.set_unreachable(*region.remote)
    await direct(region)
    assert [order for order in region.document.orders if order.target.port == 7000] == []


async def test_the_drain_of_one_service_keeps_the_direct_connections_to_a_shared_pod():
    region = Region(close_connections_after="0s")
    add_peers(region, close_connections_after="0s")
    region.decide(("drain", Subject("west", "shop", "cart"), "drained"))
    assert (await direct(region), await region.closed()) == (set(), WEST)
    region.decide(DRAIN)
    assert await direct(region) == WEST


async def test_the_longest_delay_applies_even_after_the_other_order_has_ended():
    region = Region(close_connections_after="10s")
    add_peers(region, close_connections_after="1h")
    region.decide(DRAIN)
    assert [await direct(region, wait) for wait in (0, 10, 3589, 1)] == [set(), set(), set(), WEST]


async def test_a_new_leader_closes_no_direct_connection_before_it_has_reviewed_every_service():
    region = Region()
    add_peers(region, hostnames="true")
    outage(region)
    region.queue.add(PEERS, priority=Priority.RESTORE)
    assert (await direct(region), await region.closed()) == (set(), WEST)


async def test_the_first_xds_request_protects_the_pods_that_a_weight_turns_off_only_in_slices():
    region = Region(close_connections_after="0s")
    await direct(region)
    region.decide(("weight", Subject("west"), 50))
    assert len(await direct(region)) == 1
    region.router.route(CART, Output.XDS)
    await region.dispatcher.step()
    assert [one.direct for one in orders.decode(region.config_map.entries).orders] == [set()]


async def test_a_service_that_only_xds_clients_use_gets_an_order():
    region = Region()
    region.store.remove("Service", "shop", "cart")
    outage(region)
    assert await direct(region) == set()
    region.router.route(CART, Output.XDS)
    assert await direct(region) == WEST


def test_every_mix_of_three_outputs_closes_what_all_would_close_with_one_order_each():
    silent, working = (0, True), (0, False)
    kinds = [silent], [working], [(9, False)], [silent, working], [silent, (9, False)]
    for mix in product(kinds, repeat=3):
        by_output = [
            [
                (due, OUTAGE._replace(target=OUTAGE.target._replace(service=name, outage=cause)))
                for due, cause in kind
            ]
            for name, kind in zip("abc", mix, strict=True)
        ]
        causes = [one.outage for one, addresses in closable(by_output, (), 5).items() if addresses]
        assert causes.count(False) == all(working in kind for kind in mix)
        permitted = all(silent in kind or working in kind for kind in mix)
        assert causes.count(True) == (permitted and any(silent in kind for kind in mix))


async def test_a_shared_connection_counts_once_in_all_and_for_each_of_its_services(east):
    add_peers(east.region)
    await direct(east.region)
    east.nodes["a"].table = [flow(POD), flow(), flow(("10.9.9.9", 443), ("10.9.9.9", 443))]
    assert await east.rows("west") == await east.rows("", "shop/cart") == [("west", 2, IN_USE)]
    assert await east.rows("", "shop/peers") == [("west", 1, f"shared with shop/cart: {IN_USE}")]
    assert (await east.count())["uncounted"] == []


@pytest.mark.parametrize(
    ("peers", "connection", "stay", "awaited"),
    [
        ({}, flow(POD), None, True),
        ({"hostnames": "true"}, flow(POD), MEMBER, False),
        ({"hostnames": "true", "ports": None}, flow((POD[0], 22), (POD[0], 22)), MEMBER, False),
        ({"failover": "west"}, flow(POD), IN_USE, True),
        ({}, flow((POD[0], 22), (POD[0], 22)), "no service lists their port", False),
        ({"ports": None}, flow((POD[0], 22), (POD[0], 22)), "no service lists their port", True),
        ({}, flow(("192.0.2.1", 80)), "they came through an external IP or another Service", True),
    ],
)
async def test_a_count_says_why_a_connection_outlasts_a_drain(
    east, peers, connection, stay, awaited
):
    add_peers(east.region, **peers)
    drain(east.region)
    await direct(east.region)
    east.nodes["a"].table = [connection]
    [row] = (await east.count("west"))["items"]
    assert (row["connections"], row["stay"], row["awaited"]) == (1, stay, awaited)


@pytest.mark.parametrize(("pod", "counted"), [("cart-0", 2), (None, 1)], ids=["pod", "node"])
async def test_a_connection_to_an_unlisted_port_counts_for_a_pod_but_not_for_a_node(
    east, pod, counted
):
    remote, peer_port = east.region.remote, (POD[0], 30443)
    remote["west"] = [replace(one, node="w1", pod=pod) for one in remote["west"]]
    east.nodes["a"].table = [flow(POD), flow(peer_port, peer_port)]
    assert sum(number for _, number, _ in await east.rows("west")) == counted


async def test_a_count_includes_direct_connections_to_local_pods(east):
    east.nodes["a"].table = [flow(("10.1.0.1", 8080), ("10.1.0.1", 8080))]
    assert await east.rows() == [("east", 1, IN_USE)]


async def test_a_count_reports_the_clients_that_returned_on_one_node(east):
    drain(east.region)
    east.nodes["a"].table = east.nodes["b"].table = [flow(POD)]
    east.nodes["b"].refusals = (Kept("shop", "cart", "west", "clients_return", 1),)
    returned = "their clients returned after every closing"
    assert await east.rows() == [("west", 1, None), ("west", 1, returned)]


@pytest.mark.parametrize(
    ("spec", "phase", "spared"),
    [({}, "Running", True), ({}, "Failed", False), ({"hostNetwork": True}, "Running", False)],
)
async def test_an_address_that_only_an_agent_uses_is_neither_counted_nor_closed(
    east, spec, phase, spared
):
    east.agents = [{"spec": spec, "status": {"phase": phase, "podIPs": [{"ip": "10.1.0.9"}]}}]
    east.nodes["a"].table = [flow(POD)]
    outage(east.region)
    assert (await east.rows() == []) is spared
    await east.region.closed()
    east.region.elect()
    await east.region.closed()
    assert (east.region.document.agents == {"10.1.0.9"}) is spared


@pytest.mark.parametrize(("destinations", "gaps"), [(2, []), (3, [["a"]])])
async def test_too_many_destinations_make_a_count_partial(east, monkeypatch, destinations, gaps):
    monkeypatch.setattr(report, "MAX_ROWS", 2)
    others = [("192.0.2.1", port) for port in range(destinations)]
    east.nodes["a"].table = [*(flow(one, one) for one in others), flow()]
    found = await east.count()
    assert ([gap["nodes"]["names"] for gap in found["uncounted"]], len(found["items"])) == (gaps, 1)


def with_west_on_standby():
    region = Region()
    region.service({"clusterIP": "10.96.0.5"}, affinity="local", close_connections_after="30s")
    return region


async def closed_within(region, seconds):
    return set().union(*[await direct(region, 5) for _ in range(seconds // 5)])


async def restart_twice(region):
    for _ in range(2):
        region.elect()
        await direct(region, 1)


async def restart_pods(region):
    for ready in (False, True):
        region.remote = {
            name: [replace(one, ready=ready, serving=ready) for one in pods]
            for name, pods in region.remote.items()
        }
        await direct(region, 5)


async def replace_pods(region):
    for remote in ({}, region.remote):
        region.remote = remote
        await direct(region, 5)


async def block_probes(region):
    region.set_unreachable("west")
    await direct(region, 20)
    region.set_unreachable()


async def fail_over_and_back(region):
    for number in (0, 1):
        region.pods(number)
        await direct(region, 1)


@pytest.mark.parametrize("event", [restart_twice, restart_pods, replace_pods, block_probes])
@pytest.mark.parametrize("past", ["always on standby", "failback long ago"])
async def test_direct_connections_to_a_standby_stay_open_if_no_traffic_moved(past, event):
    region = with_west_on_standby()
    await direct(region)
    if past == "failback long ago":
        await fail_over_and_back(region)
        assert await closed_within(region, 60) >= WEST
    await direct(region, 400)
    await event(region)
    assert await closed_within(region, 60) == set()


async def test_a_failback_closes_direct_connections_across_leader_changes():
    region = with_west_on_standby()
    await fail_over_and_back(region)
    assert await closed_within(region, 20) == set()
    await restart_twice(region)
    assert await closed_within(region, 30) >= WEST


@pytest.mark.parametrize("uptime", [60, 3600])
async def test_the_drain_of_a_standby_closes_direct_connections_after_its_whole_delay(uptime):
    region = with_west_on_standby()
    await direct(region)
    await direct(region, uptime)
    region.decide(DRAIN)
    assert [await direct(region, wait) for wait in (0, 29, 1)] == [set(), set(), WEST]


async def test_a_count_says_that_a_direct_connection_to_a_standby_stays(east):
    region = east.region
    region.service({"clusterIP": "10.96.0.5"}, affinity="local", close_connections_after="30s")
    await closed_within(region, 60)
    await direct(region, 400)
    await restart_pods(region)
    east.nodes["a"].table = [flow(POD)]
    assert await east.rows("west") == [("west", 1, "no traffic was moved away from the endpoint")]


@pytest.mark.parametrize("is_new", [False, True], ids=["old pod", "new pod"])
async def test_a_drain_does_not_wait_for_the_direct_connections_to_a_replica(cluster_of, is_new):
    east = await cluster_of(single_writer="east")
    await east.region.closed(400)
    drain(east.region)
    await east.region.closed()
    if is_new:
        east.region.publish(west=3)
    replica = east.region.remote["west"][-1].address, 8080
    east.nodes["a"].table = [flow(replica, replica)]
    [row] = (await east.count("west"))["items"]
    assert row["stay"]
    assert not row["awaited"]


async def test_a_drain_waits_for_a_replica_whose_other_service_closes_its_connections(cluster_of):
    east = await cluster_of(single_writer="east")
    add_peers(east.region, affinity="none")
    await direct(east.region, 400)
    drain(east.region)
    assert await direct(east.region) == WEST
    east.nodes["a"].table = [flow(POD)]
    [row] = (await east.count("west"))["items"]
    assert (row["stay"], row["awaited"]) == (None, True)
