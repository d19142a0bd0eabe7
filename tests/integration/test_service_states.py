"""The gauge ``replicator_service_state``. ``tests/e2e/test_alerted_clients.py`` has the alerts."""

import shutil

import pytest
from prometheus_client.parser import text_string_to_metric_families

from clusters.model import ServiceKey
from replicator.failover.routing.model import Output
from replicator.formats.traces import MAX_TRACED
from replicator.gossip.origins.decisions import (
    DRAIN,
    DRAINED,
    DRAINED_LAST,
    WEIGHT,
    Decision,
    Subject,
)
from testbed.world.clusterset import HOME
from testbed.world.kubernetes import NAMESPACE
from tests.support.clustersets import declare_admin_port, on_clusters, states
from tests.support.slow_cases import slow_after_first
from tests.support.work import own_calls


def make_unready(world, cluster, service):
    for pod in world.pods[cluster, service]:
        pod.state = "unready"
    world.scale(cluster, service, len(world.pods[cluster, service]))


@pytest.mark.slow
@on_clusters(2)
async def test_problem_in_the_last_of_a_thousand_services_is_named(world):
    services = [f"s{number:04}" for number in range(1000)]
    for number, service in enumerate(services):
        world.deploy(service, dict.fromkeys(world.names, number % 2))
    await world.begin()
    assert await states(world) == {}
    make_unready(world, "c1", services[-1])
    await world.clock.sleep(2)
    assert await states(world) == {("no_backup", "shop/s0999"): 1}
    make_unready(world, HOME, services[-1])
    await world.clock.sleep(2)
    assert await states(world) == {("not_ready", "shop/s0999"): 1}


def most_calls_in_a_step(steps):
    most, is_done = 0, False
    while not is_done:
        with own_calls() as work:
            is_done = next(steps, "done") == "done"
        most = max(most, work.calls)
    return most


@pytest.mark.slow
@on_clusters(8)
async def test_no_step_of_a_scrape_asks_each_cluster_about_each_unserved_service(world):
    services = [f"s{number}" for number in range(600)]
    for service in services:
        world.deploy(service, {HOME: 1})
        make_unready(world, HOME, service)
    await world.begin()
    assert sum((await states(world)).values()) == len(services)
    steps = world[HOME].views.scrape.__self__.service_states().examine()
    assert most_calls_in_a_step(steps) < 5 * len(services) * len(world.names)


@pytest.mark.slow
@pytest.mark.parametrize(("count", "others"), [(1000, None), (1003, 3)])
@on_clusters(2)
async def test_services_beyond_the_first_thousand_are_counted(world, count, others):
    for number in range(count):
        world.deploy(f"s{number}", {HOME: 1})
        make_unready(world, HOME, f"s{number}")
    await world.begin()
    found = await states(world)
    assert (found.get(("not_ready", "others")), sum(found.values())) == (others, count)


@on_clusters(2)
async def test_backup_with_other_port_names_is_no_backup_and_then_pages(world):
    world.deploy("cart", {HOME: 1, "c1": 1})
    service = world.stores["c1"].get("Service", NAMESPACE, "cart")
    ports = [one | {"name": "other"} for one in service["spec"]["ports"]]
    world.stores["c1"].put(service | {"spec": service["spec"] | {"ports": ports}})
    world.scale("c1", "cart", 1)
    await world.begin(settle=5)
    assert await states(world) == {("no_backup", "shop/cart"): 1}
    world.scale(HOME, "cart", 0)
    await world.clock.sleep(2)
    assert await states(world) == {("unserved", "shop/cart"): 1}


@on_clusters(2)
async def test_port_that_no_pod_has_only_warns(world):
    world.deploy("cart", {HOME: 1, "c1": 1})
    service = world.stores[HOME].get("Service", NAMESPACE, "cart")
    ports = [*service["spec"]["ports"], {"name": "admin", "port": 81, "targetPort": "admin"}]
    world.stores[HOME].put(service | {"spec": service["spec"] | {"ports": ports}})
    await world.begin(settle=10)
    assert await states(world) == {("not_ready", "shop/cart"): 1}


@pytest.mark.parametrize(
    ("excluded", "expected"), [([], {("unproven", "shop/db"): 1}), (["c1"], {})]
)
@on_clusters(2)
async def test_import_that_has_never_answered_warns_unless_probes_exclude_it(
    world, excluded, expected
):
    world.settings = {"probes": {"enabled": True, "exclude": excluded}}
    world.unprobed.add("c1")
    world.export_service("db", {"c1": 2})
    await world.begin()
    assert await states(world) == expected


@on_clusters(2)
async def test_failover_to_a_cluster_that_probes_exclude_is_not_named(world):
    world.settings = {"probes": {"enabled": True, "exclude": ["c1"]}}
    world.unprobed.add("c1")
    world.deploy("cart", {"c1": 2})
    await world.begin()
    assert (world.works("cart"), await states(world)) == (True, {})


@on_clusters(2)
async def test_scrape_changes_no_route_and_sends_no_probe(world):
    world.deploy("cart", {HOME: 1, "c1": 1})
    world.deploy("pay", {"c1": 1}, {"failover": "nowhere"})
    await world.begin()
    imports = world[HOME].local.imports

    def snapshot():
        routes = {key: dict(some) for key, some in imports.router.summaries.items()}
        return routes, len(imports.queue), world.probes.total(), imports.router.paths

    before = snapshot()
    assert await states(world) == {("unserved", "shop/pay"): 1}
    assert snapshot() == before


def decide(world, kind, setting):
    decision = Decision(kind, Subject("c1"), setting, 1, "kim", world.clock.wall_ns(), 0)
    world[HOME].agent.learn([decision.signed(world.operator)])


@pytest.mark.parametrize(
    ("policy", "operation"),
    [
        ({"affinity": "none"}, lambda world: decide(world, DRAIN, DRAINED)),
        ({"affinity": "none"}, lambda world: decide(world, WEIGHT, 0)),
        ({"affinity": "none"}, lambda world: world.darken("c1")),
        ({}, lambda world: make_unready(world, HOME, "cart")),
        ({"min-ready": "3"}, lambda _: None),
    ],
    ids=["drain", "weight", "dark backup", "unready local pods", "min-ready"],
)
@on_clusters(2)
async def test_port_that_no_pod_has_does_not_page_when_traffic_moves(world, policy, operation):
    world.deploy("cart", {HOME: 2, "c1": 2}, policy)
    declare_admin_port(world, HOME)
    await world.begin()
    operation(world)
    await world.clock.sleep(15)
    assert (world.works("cart"), await states(world)) == (True, {("not_ready", "shop/cart"): 1})


@pytest.mark.parametrize(
    ("affinity", "owner", "loss"),
    [
        ("local", HOME, lambda world: make_unready(world, HOME, "cart")),
        ("local", HOME, lambda world: world.scale(HOME, "cart", 0)),
        ("none", "c1", lambda world: world.darken("c1")),
    ],
    ids=["unready", "deleted", "dark"],
)
@on_clusters(2)
async def test_port_that_a_failover_leaves_behind_pages(world, affinity, owner, loss):
    world.deploy("cart", {HOME: 2, "c1": 2}, {"affinity": affinity})
    for cluster in world.names:
        declare_admin_port(world, cluster, 9090 if cluster == owner else "admin")
    await world.begin()
    loss(world)
    await world.clock.sleep(15)
    assert await states(world) == {("unserved", "shop/cart"): 1}


def remove_selector(world):
    store = world.stores[HOME]
    service = store.get("Service", NAMESPACE, "cart")
    store.put(service | {"spec": service["spec"] | {"selector": None}})
    store.remove("EndpointSlice", NAMESPACE, "cart-ipv4-8080")


@on_clusters(2)
async def test_port_that_a_failover_to_the_local_backend_leaves_behind_pages(world):
    world.deploy("cart", {"c1": 2})
    world.declare(HOME, "cart", {"global": "true", "affinity": "remote", "backend": "pods"})
    world.declare(HOME, "pods", {})
    world.scale(HOME, "pods", 2)
    for cluster in world.names:
        declare_admin_port(world, cluster, 9090)
    remove_selector(world)
    await world.begin()
    world.scale("c1", "cart", 0)
    await world.clock.sleep(15)
    assert await states(world) == {("unserved", "shop/cart"): 1}


@pytest.mark.parametrize(("selects", "state"), [(False, "unproven"), (True, "unverified")])
@on_clusters(2)
async def test_service_that_only_has_clients_here_has_not_failed_over(world, selects, state):
    world.unprobed.add("c1")
    world.deploy("cart", {"c1": 2})
    if not selects:
        remove_selector(world)
    await world.begin()
    assert (world.works("cart"), await states(world)) == (True, {(state, "shop/cart"): 1})


@on_clusters(2)
async def test_scrape_that_a_snapshot_interrupts_names_the_service(world):
    world.deploy("cart", {HOME: 1, "c1": 2})
    for cluster in world.names:
        make_unready(world, cluster, "cart")
    await world.begin(settle=5)
    scrape = world[HOME].views.scrape.__self__.service_states()
    steps = scrape.examine()
    next(steps)
    await world.kill("c1")
    shutil.rmtree(world.folder / "c1" / "state")
    world.scale("c1", "cart", 1)
    await world.begin(["c1"], settle=30)
    list(steps)
    assert list(scrape.series()) == [("not_ready", "shop/cart", 1)]


def change_spec(world, **fields):
    service = world.stores[HOME].get("Service", NAMESPACE, "cart")
    world.stores[HOME].put(service | {"spec": service["spec"] | fields})


def configure_home(world, settings):
    config = world.config
    world.config = lambda name: config(name) | (settings if name == HOME else {})


def deploy_with_remote_affinity(world, remote):
    world.deploy("cart", remote)
    world.declare(HOME, "cart", {"global": "true", "affinity": "remote", "backend": "pods"})
    world.declare(HOME, "pods", {})
    world.scale(HOME, "pods", 2)


def hide_by_accept(world):
    configure_home(world, {"accept": {NAMESPACE: []}})


def hide_by_networks(world):
    configure_home(world, {"networks": {"c1": ["10.99.0.0/16"]}})


def keep_on_node(world):
    change_spec(world, internalTrafficPolicy="Local")


def misspell_failover_list(world):
    service = world.stores[HOME].get("Service", NAMESPACE, "cart")
    annotations = service["metadata"]["annotations"] | {"replicator.dev/failover": "nowhere"}
    world.stores[HOME].put(
        service | {"metadata": service["metadata"] | {"annotations": annotations}}
    )


EXCLUSIONS = [hide_by_accept, hide_by_networks, misspell_failover_list]


@pytest.mark.parametrize(
    ("exclude", "target", "state"),
    [
        *((exclude, "admin", "not_ready") for exclude in (*EXCLUSIONS, keep_on_node)),
        *((exclude, 9090, "unserved") for exclude in EXCLUSIONS),
    ],
)
@on_clusters(2)
async def test_port_without_local_pods_pages_only_if_an_excluded_cluster_has_it(
    world, exclude, target, state
):
    world.deploy("cart", {HOME: 2, "c1": 2})
    declare_admin_port(world, HOME)
    declare_admin_port(world, "c1", target)
    exclude(world)
    await world.begin(settle=10)
    assert (world.works("cart"), await states(world)) == (True, {(state, "shop/cart"): 1})


@on_clusters(2)
async def test_family_that_no_pod_has_does_not_page_beside_an_excluded_cluster(world):
    world.deploy("cart", {HOME: 2, "c1": 2})
    change_spec(world, ipFamilies=["IPv4", "IPv6"], ipFamilyPolicy="RequireDualStack")
    hide_by_accept(world)
    await world.begin(settle=10)
    assert (world.works("cart"), await states(world)) == (True, {("not_ready", "shop/cart"): 1})


@pytest.mark.parametrize(
    "loss",
    [lambda world: make_unready(world, "c1", "cart"), hide_by_accept],
    ids=["unready", "accept"],
)
@on_clusters(2)
async def test_port_that_no_pod_has_does_not_page_when_the_local_backend_takes_over(world, loss):
    deploy_with_remote_affinity(world, {"c1": 2})
    declare_admin_port(world, HOME)
    remove_selector(world)
    loss(world)
    await world.begin()
    assert (world.works("cart"), await states(world)) == (True, {("not_ready", "shop/cart"): 1})


@on_clusters(3)
async def test_port_of_deleted_remote_pods_pages_although_unready_ones_lack_it(world):
    deploy_with_remote_affinity(world, {"c1": 2, "c2": 2})
    declare_admin_port(world, HOME)
    declare_admin_port(world, "c2", 9090)
    remove_selector(world)
    await world.begin()
    make_unready(world, "c1", "cart")
    world.scale("c2", "cart", 0)
    await world.clock.sleep(15)
    assert await states(world) == {("unserved", "shop/cart"): 1}


@pytest.mark.parametrize(("is_drained", "state"), [(False, "unproven"), (True, "unverified")])
@on_clusters(3)
async def test_service_that_prefers_remote_pods_pages_only_after_a_failover(
    world, is_drained, state
):
    world.unprobed.add("c2")
    deploy_with_remote_affinity(world, {"c1": 2 * is_drained, "c2": 12})
    world.scale(HOME, "pods", 1)  # Too few to take the load of pods that never answered.
    remove_selector(world)
    await world.begin()
    if is_drained:
        decide(world, DRAIN, DRAINED)
        await world.clock.sleep(15)
    assert "c2" in world.goes_to("cart")
    assert (world.works("cart"), await states(world)) == (True, {(state, "shop/cart"): 1})


@on_clusters(2)
async def test_service_that_prefers_remote_pods_uses_local_ones_if_those_never_answered(world):
    world.unprobed.add("c1")
    deploy_with_remote_affinity(world, {"c1": 2})
    remove_selector(world)
    await world.begin()
    assert world.goes_to("cart") == {HOME}
    assert await states(world) == {("no_backup", "shop/cart"): 1}


async def states_after_deleting(world, cluster):
    """Scrape before a cluster's pods are deleted, and twice afterwards."""
    await world.begin()
    assert await states(world) == {("not_ready", "shop/cart"): 1}
    world.scale(cluster, "cart", 0)
    await world.clock.sleep(15)
    first = await states(world)
    await world.clock.sleep(30)
    assert await states(world) == first
    return first


@pytest.mark.parametrize("affinity", slow_after_first(["local", "remote"]))
@pytest.mark.parametrize("unused", ["port", "family"])
@on_clusters(2)
async def test_gap_from_before_the_preferred_pods_were_deleted_does_not_page(
    world, affinity, unused
):
    if affinity == "local":
        world.deploy("cart", {HOME: 2, "c1": 2})
    else:
        deploy_with_remote_affinity(world, {"c1": 2})
    if unused == "port":
        declare_admin_port(world, HOME)
    else:
        change_spec(world, ipFamilies=["IPv4", "IPv6"], ipFamilyPolicy="RequireDualStack")
    if affinity == "remote":
        remove_selector(world)
    found = await states_after_deleting(world, HOME if affinity == "local" else "c1")
    assert (world.works("cart"), found) == (True, {("not_ready", "shop/cart"): 1})


@on_clusters(2)
async def test_port_that_deleted_pods_had_pages_beside_many_unused_ports(world):
    world.deploy("cart", {HOME: 2, "c1": 2})
    ports = world.stores[HOME].get("Service", NAMESPACE, "cart")["spec"]["ports"]
    unused = [{"name": f"a{one}", "port": 90 + one, "targetPort": "admin"} for one in range(9)]
    change_spec(world, ports=[*ports, *unused])
    declare_admin_port(world, HOME, 9090)
    assert await states_after_deleting(world, HOME) == {("unserved", "shop/cart"): 1}


@pytest.mark.parametrize("pods", [2, 1], ids=["normal route", "during a failover"])
@on_clusters(2)
async def test_port_that_the_pods_gained_before_their_deletion_pages(world, pods):
    world.deploy("cart", {HOME: 2, "c1": 2}, {"min-ready": "2"} if pods == 1 else {})
    ports = world.stores[HOME].get("Service", NAMESPACE, "cart")["spec"]["ports"]
    declare_admin_port(world, HOME)
    await world.begin()
    assert await states(world) == {("not_ready", "shop/cart"): 1}
    world.scale(HOME, "cart", pods)
    change_spec(world, ports=ports)
    declare_admin_port(world, HOME, 9090)
    await world.clock.sleep(15)
    assert await states(world) == {("no_backup", "shop/cart"): 1}
    world.scale(HOME, "cart", 0)
    await world.clock.sleep(15)
    assert await states(world) == {("unserved", "shop/cart"): 1}


@pytest.mark.parametrize(
    "loss",
    [lambda world: make_unready(world, HOME, "pods"), lambda world: world.scale(HOME, "pods", 0)],
    ids=["unready", "deleted"],
)
@on_clusters(2)
async def test_service_that_prefers_remote_pods_does_not_page_for_its_local_standby(world, loss):
    world.unprobed.add("c1")
    deploy_with_remote_affinity(world, {"c1": 2})
    remove_selector(world)
    await world.begin()
    loss(world)
    await world.clock.sleep(15)
    assert (world.works("cart"), await states(world)) == (True, {("unproven", "shop/cart"): 1})


@pytest.mark.slow
@on_clusters(2)
async def test_port_that_is_lost_just_before_a_scrape_in_a_mass_failover_pages(world):
    services = [*(f"a{number}" for number in range(300)), "cart"]
    for service in services:
        world.deploy(service, {HOME: 1, "c1": 1})
    ports = world.stores[HOME].get("Service", NAMESPACE, "cart")["spec"]["ports"]
    change_spec(world, ports=[*ports, {"name": "unused", "port": 82, "targetPort": "unused"}])
    declare_admin_port(world, HOME, 9090)
    await world.begin()
    for service in services:
        world.scale(HOME, service, 0)
    await world.clock.sleep(0.1)
    assert await states(world) == {("not_ready", "shop/cart"): 1}, "its route is not yet updated"
    await world.clock.sleep(30)
    assert await states(world) == {("unserved", "shop/cart"): 1}


async def change_leader(world):
    await world.kill(HOME)
    shutil.rmtree(world.folder / HOME / "state")
    await world.begin([HOME], settle=45)


@pytest.mark.slow
@pytest.mark.parametrize(("target", "state"), [("admin", "not_ready"), (9090, "unserved")])
@on_clusters(3)
async def test_service_without_local_pods_pages_only_for_a_port_that_it_had(world, target, state):
    world.deploy("cart", {"c1": 2, "c2": 2})
    declare_admin_port(world, HOME)
    declare_admin_port(world, "c2", target)
    await world.begin()
    assert ("unserved", "shop/cart") not in await states(world)
    world.scale("c2", "cart", 0)
    await world.clock.sleep(15)
    assert await states(world) == {(state, "shop/cart"): 1}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("loss", "state"),
    [
        (lambda world: world.scale(HOME, "cart", 0), "not_ready"),
        (lambda world: make_unready(world, HOME, "cart"), "unserved"),
    ],
    ids=["deleted", "unready"],
)
@on_clusters(2)
async def test_new_leader_pages_for_a_lost_port_only_if_its_pods_are_listed(world, loss, state):
    world.deploy("cart", {HOME: 2, "c1": 2})
    declare_admin_port(world, HOME, 9090)
    await world.begin()
    loss(world)
    await world.clock.sleep(15)
    assert await states(world) == {("unserved", "shop/cart"): 1}
    await change_leader(world)
    assert await states(world) == {(state, "shop/cart"): 1}


def deploy_refusing(world, pods, refusing, policy=None):
    """Deploy cart, whose pods refuse probes in some clusters, beside a working service."""
    world.deploy("pay", dict.fromkeys(world.names, 2))
    world.deploy("cart", pods, policy)
    world.refusing |= {(cluster, "cart", 8080) for cluster in refusing}


@pytest.mark.parametrize(
    ("pods", "refusing", "operation"),
    slow_after_first(
        [
            ({HOME: 2}, [HOME], lambda _: None),
            ({"c1": 2}, ["c1"], lambda _: None),
            ({HOME: 2, "c1": 2}, [HOME], lambda _: None),
            ({HOME: 2, "c1": 2}, [HOME], lambda world: world.scale("c1", "cart", 0)),
            ({HOME: 2, "c1": 2}, [HOME, "c1"], lambda world: make_unready(world, "c1", "cart")),
            ({"c1": 2, "c2": 2}, ["c1", "c2"], lambda world: decide(world, DRAIN, DRAINED)),
        ],
    ),
    ids=["local", "remote", "working backup", "deleted backup", "unready backup", "drain"],
)
@on_clusters(3)
async def test_pods_that_have_refused_every_probe_only_warn(world, pods, refusing, operation):
    deploy_refusing(world, pods, refusing)
    await world.begin(settle=40)
    operation(world)
    await world.clock.sleep(30)
    assert await states(world) == {("unproven", "shop/cart"): 1}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pods", "loss"),
    [
        ({HOME: 1}, lambda world: make_unready(world, HOME, "cart")),
        ({"c1": 2}, lambda world: make_unready(world, "c1", "cart")),
        ({"c1": 2}, lambda world: world.darken("c1")),
    ],
    ids=["unready local pods", "unready remote pods", "dark"],
)
@on_clusters(3)
async def test_failover_to_pods_that_refuse_pages_through_a_leader_change(world, pods, loss):
    deploy_refusing(world, pods | {"c2": 2}, ["c2"], {"failover": "c1,c2"})
    await world.begin(settle=40)
    loss(world)
    await world.clock.sleep(400)
    assert (world.goes_to("cart"), await states(world)) == ({"c2"}, {("unserved", "shop/cart"): 1})
    await change_leader(world)
    assert await states(world) == {("unserved", "shop/cart"): 1}


@pytest.mark.slow
@on_clusters(3)
async def test_a_drain_applies_although_the_backup_refuses_probes_and_then_pages(world):
    deploy_refusing(world, {"c1": 2, "c2": 2}, ["c2"], {"failover": "c1,c2"})
    await world.begin(settle=40)
    decide(world, DRAIN, DRAINED)
    await world.clock.sleep(30)
    assert world.goes_to("cart") == {"c2"}
    assert await states(world) == {("unserved", "shop/cart"): 1}


@pytest.mark.slow
@pytest.mark.parametrize("first", [HOME, "c1"])
@on_clusters(3)
async def test_failover_from_deleted_pods_to_pods_that_refuse_keeps_paging(world, first):
    deploy_refusing(world, {first: 2, "c2": 2}, ["c2"], {"failover": "c1,c2"})
    await world.begin(settle=40)
    world.scale(first, "cart", 0)
    await world.clock.sleep(400)
    assert await states(world) == {("unserved", "shop/cart"): 1}


@on_clusters(2)
async def test_loss_of_the_working_half_of_a_balanced_service_pages(world):
    deploy_refusing(world, {HOME: 2, "c1": 2}, [HOME], {"affinity": "none"})
    await world.begin(settle=40)
    world.scale("c1", "cart", 0)
    await world.clock.sleep(15)
    assert await states(world) == {("unserved", "shop/cart"): 1}


def set_target_port(world, cluster, number):
    service = world.stores[cluster].get("Service", NAMESPACE, "cart")
    ports = [port | {"targetPort": number} for port in service["spec"]["ports"]]
    world.stores[cluster].put(service | {"spec": service["spec"] | {"ports": ports}})
    world.scale(cluster, "cart", len(world.pods[cluster, "cart"]))


@pytest.mark.slow
@pytest.mark.parametrize("cluster", [HOME, "c1"])
@on_clusters(2)
async def test_wrong_target_port_of_a_service_that_worked_pages_through_a_leader_change(
    world, cluster
):
    deploy_refusing(world, {cluster: 2}, [])
    world.refusing.add((cluster, "cart", 8081))
    await world.begin(settle=40)
    set_target_port(world, cluster, 8081)
    await world.clock.sleep(700)
    assert await states(world) == {("unserved", "shop/cart"): 1}
    await change_leader(world)
    await world.clock.sleep(700)
    assert await states(world) == {("unserved", "shop/cart"): 1}


@pytest.mark.slow
@pytest.mark.parametrize(("seconds", "state"), [(280, "last_resort"), (320, "unproven")])
@on_clusters(2)
async def test_pods_that_refuse_after_five_minutes_at_zero_only_warn(world, seconds, state):
    deploy_refusing(world, {"c1": 2}, [])
    await world.begin(settle=40)
    world.scale("c1", "cart", 0)
    await world.clock.sleep(seconds)
    world.refusing.add(("c1", "cart", 8080))
    world.scale("c1", "cart", 2)
    await world.clock.sleep(60)
    assert await states(world) == {(state, "shop/cart"): 1}


@pytest.mark.parametrize(
    ("declared_in", "expected"),
    slow_after_first([([HOME, "c1"], {("not_ready", "shop/cart"): 1}), (["c1"], {})]),
    ids=["declared for the clients", "declared only beside the pods"],
)
@on_clusters(2)
async def test_port_that_stops_accepting_warns_until_it_recovers(world, declared_in, expected):
    world.deploy("cart", {"c1": 2})
    for cluster in declared_in:
        declare_admin_port(world, cluster, 9090)
    await world.begin(settle=40)
    world.refusing.add(("c1", "cart", 9090))
    await world.clock.sleep(60)
    assert await states(world) == expected
    world.refusing.clear()
    await world.clock.sleep(60)
    assert await states(world) == {}


@on_clusters(2)
async def test_metrics_port_that_has_never_accepted_does_not_warn(world):
    world.deploy("cart", {"c1": 2})
    for cluster in world.names:
        declare_admin_port(world, cluster, 9090)
    world.refusing.add(("c1", "cart", 9090))
    await world.begin(settle=60)
    assert await states(world) == {}


def request_by_xds(world):
    world[HOME].local.imports.router.route(ServiceKey(NAMESPACE, "cart"), Output.XDS)


async def faulty_routes(world):
    """Count the routes with a fault in the gauge that the rules of 1.13 read, and in the status."""
    families = text_string_to_metric_families((await world[HOME].views.scrape()).decode())
    [gauge] = (family for family in families if family.name == "replicator_routed_services")
    counted = sum(sample.value for sample in gauge.samples if sample.labels["fault"] == "true")
    affected = world[HOME].views.explanations.routing.status()["affected"]
    return counted, sum(group["services"]["count"] for group in affected)


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["keep", "withdraw"])
@on_clusters(2)
async def test_import_without_its_namespace_counts_only_once_it_has_xds_clients(world, policy):
    world.settings = {"stale": {"policy": policy}}
    world.stores[HOME].remove("Namespace", "", NAMESPACE)
    world.export_service("cart", {"c1": 2})
    await world.begin()
    world.darken("c1")
    await world.clock.sleep(400)
    assert (await states(world), await faulty_routes(world)) == ({}, (0, 0))
    request_by_xds(world)
    assert await states(world) == {("last_resort", "shop/cart"): 1}
    assert await faulty_routes(world) == (1, 1)


@pytest.mark.parametrize(
    ("has_worked", "state"), slow_after_first([(False, "unproven"), (True, "unserved")])
)
@on_clusters(2)
async def test_xds_clients_of_refusing_pods_page_only_if_the_service_worked(
    world, has_worked, state
):
    world.settings = {"target": {"mode": "none"}}
    deploy_refusing(world, {"c1": 2}, [] if has_worked else ["c1"])
    world.refusing.add(("c1", "cart", 8081))
    await world.begin(settle=40)
    request_by_xds(world)
    set_target_port(world, "c1", 8081)
    await world.clock.sleep(60)
    assert await states(world) == {(state, "shop/cart"): 1}


@on_clusters(2)
async def test_forgotten_drain_names_more_services_than_a_scrape_can_trace(world):
    services = [f"s{number}" for number in range(MAX_TRACED + 5)]
    for service in (*services, "unready"):
        world.deploy(service, {"c1": 1})
    make_unready(world, "c1", "unready")
    await world.begin()
    decide(world, DRAIN, DRAINED_LAST)
    await world.clock.sleep(15)
    unserved = {name for state, name in await states(world) if state == "unserved"}
    assert unserved == {f"shop/{service}" for service in services}


@on_clusters(2)
async def test_renamed_ports_name_more_services_than_a_scrape_traces_again(world):
    def name_port(service, name):
        stored = world.stores["c1"].get("Service", NAMESPACE, service)
        ports = [port | {"name": name} for port in stored["spec"]["ports"]]
        world.stores["c1"].put(stored | {"spec": stored["spec"] | {"ports": ports}})
        world.scale("c1", service, 1)

    services = [f"s{number}" for number in range(MAX_TRACED + 10)]
    for service in services:
        world.deploy(service, {"c1": 1})
    await world.begin()
    original = world.stores["c1"].get("Service", NAMESPACE, "s0")["spec"]["ports"][0]["name"]
    for service in services:
        name_port(service, "renamed")
    await world.clock.sleep(15)
    unserved = {("unserved", f"shop/{service}"): 1 for service in services}
    for _ in range(3):
        assert await states(world) == unserved
    for service in services[1:]:
        name_port(service, original)
    await world.clock.sleep(15)
    assert await states(world) == {("unserved", "shop/s0"): 1}


@pytest.mark.parametrize(("local_pods", "state"), [(0, "unproven"), (1, "unserved")])
@on_clusters(2)
async def test_only_service_of_a_cluster_that_refuses_pages_only_after_a_loss(
    world, local_pods, state
):
    world.deploy("cart", {HOME: local_pods, "c1": 2})
    world.refusing.add(("c1", "cart", 8080))
    await world.begin(settle=40)
    world.scale(HOME, "cart", 0)
    await world.clock.sleep(15)
    assert await states(world) == {(state, "shop/cart"): 1}


@pytest.mark.slow
@pytest.mark.parametrize(("dead_in", "state"), [(["c1"], "no_backup"), (["c1", "c2"], "not_ready")])
@on_clusters(3)
async def test_dead_port_is_not_ready_only_if_no_cluster_in_use_serves_it(world, dead_in, state):
    world.deploy("cart", {"c1": 2, "c2": 2}, {"affinity": "none"})
    for cluster in world.names:
        declare_admin_port(world, cluster, 9090)
    await world.begin(settle=40)
    world.refusing |= {(cluster, "cart", 8080) for cluster in dead_in}
    await world.clock.sleep(60)
    assert await states(world) == {(state, "shop/cart"): 1}
