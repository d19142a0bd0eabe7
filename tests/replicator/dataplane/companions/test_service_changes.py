"""Edits of an exported Service, as remote clients see them through a model of kube-proxy."""

from collections import deque

import pytest
import pytest_asyncio

from clusters.errors import WriteError
from clusters.model import ChangeOp
from replicator.dataplane.companions.handover import is_handover
from tests.support.companion_harness import COMPANION, HTTP, node, running_clusters
from tests.support.replica_mesh import CART

pytestmark = [pytest.mark.asyncio, pytest.mark.extended]
ADMIN = {"name": "admin", "port": 90, "targetPort": 9090, "protocol": "TCP"}
METRICS = {"name": "metrics", "port": 91, "targetPort": 9091, "protocol": "TCP"}
DUAL = {"ipFamilies": ["IPv4", "IPv6"]}
DENIED = WriteError("denied the request", code="write_denied", retryable=True)
LAG = 5
"""The observations that one second spans. A kube-proxy may use any one of the latest."""


def forwarded_to(objects, host, family, port):
    """Return the pods and ports that kube-proxy uses for a node port with the Local policy."""
    listed = objects["Service", COMPANION]["spec"]
    names = [
        one.get("name", "")
        for one in listed["ports"]
        if (one["nodePort"], one["protocol"]) == (port.port, port.protocol)
    ]
    found = [
        (entry["conditions"], (entry["addresses"][0], target["port"]))
        for (kind, _), one in objects.items()
        if kind == "EndpointSlice"
        and one["metadata"]["labels"].get("kubernetes.io/service-name") == COMPANION
        and one["addressType"] == family in listed["ipFamilies"]
        for target in one["ports"]
        for entry in one["endpoints"]
        if target.get("name", "") in names and entry["nodeName"] == host
    ]
    ready = {pod for state, pod in found if state["ready"]}
    return ready or {pod for state, pod in found if state["serving"] and state["terminating"]}


class Release:
    """East exports blue and green pods, and west's clients connect to what west has received."""

    def __init__(self, harness):
        self.harness, self.east, self.west = harness, *harness.sites.values()
        self.history = deque(maxlen=LAG)

    @property
    def api(self):
        return self.east.api

    async def deploy(self, blue=("n1",), green=("n2",), **spec):
        self.api.running.clear()
        for number in range(1, 5):
            self.api.put_node(node(f"n{number}", f"172.18.1.{number}", f"fd18::{number}"))
        for subnet, (colour, hosts) in enumerate({"blue": blue, "green": green}.items()):
            for host in hosts:
                for address in (f"10.1.{subnet}.{host[1]}", f"fd01::{subnet}:{host[1]}"):
                    self.api.running[address] = host, "ready"
                    self.api.labels[address] = {"colour": colour}
        self.select("blue", **spec)
        await self.harness.run(4)
        self.observe()

    def select(self, colour, **spec):
        self.api.service(spec={"selector": {"app": "cart", "colour": colour}, **spec})

    def routes(self):
        rows = self.west.node.remote("east").index.visible(CART)
        return [
            (one.node, "IPv6" if ":" in one.address else "IPv4", port)
            for _, one in rows
            if one.ready
            for port in one.ports
        ]

    def observe(self):
        """Require that every recent route works on every recent state of east."""
        self.history.append((self.routes(), dict(self.api.objects)))
        (routes, objects) = self.history[-1]
        for former_routes, former_objects in self.history:
            assert [one for one in routes if not forwarded_to(former_objects, *one)] == []
            assert [one for one in former_routes if not forwarded_to(objects, *one)] == []
        return {host for host, _, _ in routes}

    async def lossless(self, seconds=4):
        """Let time pass without a failed connection. Return the successive sets of nodes."""
        return await self.harness.run(seconds, self.observe)

    def reached(self):
        """Return the colours and target ports that clients reach, by port name."""
        found = {}
        for route in self.routes():
            for address, target in forwarded_to(self.api.objects, *route):
                colour = self.api.labels[address]["colour"]
                found.setdefault(route[2].name, set()).add((colour, target))
        return found

    def handovers(self):
        return [one for one in self.api.objects.values() if is_handover(one)]

    def obstruct(self, obstacle):
        """Forbid more node ports. A webhook and a public Node forbid more IP families too."""
        spec = self.api.get(COMPANION)["spec"]

        def refuse(change):
            new = change.manifest["spec"] if change.name == COMPANION else spec
            if obstacle == "quota":
                return DENIED if len(new["ports"]) > len(spec["ports"]) else None
            opens = any("nodePort" not in one for one in new["ports"])
            return DENIED if opens or len(new["ipFamilies"]) > len(spec["ipFamilies"]) else None

        if obstacle == "public":
            self.api.put_node(node("edge", "8.8.4.4"))
        elif obstacle is not None:
            self.api.refuse = refuse

    def clear(self):
        self.api.refuse = lambda _: None
        self.east.companions.node_changed(node("edge", "8.8.4.4"), deleted=True)


@pytest_asyncio.fixture
async def release():
    async with running_clusters("east", "west") as harness:
        harness.sites["west"].start()
        harness.sites["east"].start(advertise="nodes")
        await harness.run(0.5)
        yield Release(harness)


@pytest.mark.parametrize(
    ("blue", "green"),
    [
        ({"n1"}, {"n2"}),
        ({"n1"}, {"n1"}),
        ({"n1", "n2"}, {"n3", "n4"}),
        ({"n1", "n2"}, {"n2", "n3"}),
        ({"n1", "n2", "n3"}, {"n3"}),
    ],
)
async def test_a_selector_switch_and_its_rollback_lose_no_connection_and_no_capacity(
    release, blue, green
):
    await release.deploy(blue, green, **DUAL)
    for colour, hosts in [("green", green), ("blue", blue), ("green", green)]:
        release.select(colour, **DUAL)
        seen = await release.lossless()
        assert min(map(len, seen)) >= min(len(blue), len(green))
        assert (seen[-1], release.reached()) == (hosts, {"http": {(colour, 8080)}})
    await release.lossless(20)
    assert release.handovers() == []
    assert release.east.imports.writer.counters()[1:] == ({}, 0)


@pytest.mark.parametrize("seconds", [0.25, 1, 1.75])
async def test_a_switch_that_is_rolled_back_at_once_loses_no_connection(release, seconds):
    await release.deploy()
    for colour in ("green", "blue", "green", "blue"):
        release.select(colour)
        assert all(await release.lossless(seconds))
    assert all(await release.lossless())
    assert release.reached() == {"http": {("blue", 8080)}}


async def test_a_switch_to_a_selector_without_pods_withdraws_the_nodes_at_once(release):
    await release.deploy(green=())
    release.select("green")
    assert (await release.lossless(1))[-1] == set()


async def test_a_new_agent_deletes_the_handover_slices_of_its_predecessor(release):
    await release.deploy()
    release.select("green")
    await release.lossless()
    assert release.handovers()
    release.east.start(advertise="nodes")
    assert await release.lossless(22) == [{"n2"}]
    assert release.handovers() == []


@pytest.mark.parametrize("mode", ["mcs", "shadow", "none"])
async def test_a_switch_without_handover_slices_always_leaves_a_ready_node(release, mode):
    attempts = []
    release.east.start(mode, advertise="nodes")
    await release.deploy()

    def refuse(change):
        if is_handover(change.manifest):
            attempts.append(change)
            return DENIED
        return None

    release.api.refuse = refuse
    release.select("green")
    assert all(await release.harness.run(2, release.routes))
    assert release.reached() == {"http": {("green", 8080)}}
    assert bool(attempts) == (mode == "mcs")
    assert not release.east.imports.writer.problems()


EDITS = {
    "add": ([HTTP, ADMIN, METRICS], {"http": 8080, "admin": 9090}),
    "remove": ([HTTP], {"http": 8080}),
    "rename": ([HTTP | {"name": "web"}, ADMIN], {"web": 8080, "admin": 9090}),
    "renumber": ([HTTP | {"port": 81}, ADMIN], {"http": 8080, "admin": 9090}),
    "rename and renumber": ([HTTP | {"name": "web", "port": 81}], {"web": 8080}),
    "take a removed number": ([HTTP | {"port": 90}], {"http": 8080}),
    "drop the name": ([HTTP | {"name": ""}], {"": 8080}),
    "retarget": ([HTTP | {"targetPort": 8081}, ADMIN], {"http": 8081, "admin": 9090}),
    "replace": ([HTTP, METRICS], {"http": 8080}),
    "protocol": ([HTTP, ADMIN | {"protocol": "UDP"}], {"http": 8080}),
}
"""The new ports of a Service with http and admin, and the targets that need no new node port."""


@pytest.mark.parametrize("obstacle", [None, "webhook", "public"])
@pytest.mark.parametrize("colour", ["blue", "green"])
@pytest.mark.parametrize("edit", EDITS)
async def test_open_ports_follow_an_edit_without_loss_even_if_new_ones_are_refused(
    release, edit, colour, obstacle
):
    ports, staying = EDITS[edit]
    every = {one["name"]: one["targetPort"] for one in ports}
    await release.deploy(ports=[HTTP, ADMIN])
    release.obstruct(obstacle)
    release.select(colour, ports=ports)
    assert all(await release.lossless(6))
    wanted = staying if obstacle else every
    assert release.reached() == {name: {(colour, target)} for name, target in wanted.items()}
    assert len(release.api.get(COMPANION)["spec"]["ports"]) == len(wanted)
    assert bool(release.api.events) == (wanted != every)
    assert release.east.imports.writer.counters().errors.keys() <= {DENIED.code}
    if wanted != every:
        release.clear()
        assert all(await release.lossless(8))
        assert release.reached().keys() == every.keys()


async def test_a_port_over_the_quota_is_named_and_does_not_keep_the_old_selector(release):
    await release.deploy()
    release.obstruct("quota")
    release.select("blue", ports=[HTTP, METRICS])
    await release.lossless()
    release.select("green", ports=[HTTP, METRICS])
    assert all(await release.lossless())
    assert release.reached() == {"http": {("green", 8080)}}
    assert all("other clusters cannot use port metrics" in one for one in release.api.messages)
    assert release.api.messages


@pytest.mark.parametrize("port", [METRICS, HTTP | {"protocol": "UDP"}])
async def test_a_removed_port_makes_room_for_its_replacement_in_a_full_quota(release, port):
    await release.deploy()
    release.obstruct("quota")
    release.select("green", ports=[port])
    await release.lossless(8)
    assert release.reached() == {port["name"]: {("green", port["targetPort"])}}


@pytest.mark.parametrize("obstacle", ["webhook", "public"])
async def test_the_only_port_is_closed_if_its_replacement_is_refused_and_can_come_back(
    release, obstacle
):
    await release.deploy()
    [route] = release.routes()
    release.obstruct(obstacle)
    release.select("blue", ports=[METRICS])
    assert (await release.lossless(6))[-1] == set()
    assert not forwarded_to(release.api.objects, *route)
    release.select("blue")
    await release.lossless()
    assert release.routes() == [route]


@pytest.mark.parametrize(
    ("colour", "port", "stale"),
    [("green", HTTP, "selector"), ("blue", HTTP | {"targetPort": 8081}, "target ports")],
)
async def test_a_refusal_of_every_update_is_reported_with_what_is_outdated(
    release, colour, port, stale
):
    await release.deploy()
    release.api.refuse = lambda change: DENIED if change.name == COMPANION else None
    release.select(colour, ports=[port])
    assert await release.lossless(25) == [{"n1"}]
    assert f"still use the previous {stale}" in release.api.messages[-1]
    release.clear()
    assert all(await release.lossless(25))
    assert release.reached() == {"http": {(colour, port["targetPort"])}}


async def test_a_deleted_companion_gets_its_ports_back_although_a_new_one_is_refused(release):
    await release.deploy()
    routes = release.routes()
    release.obstruct("quota")
    release.select("blue", ports=[HTTP, METRICS])
    release.api.remove(COMPANION)
    await release.harness.run(4)
    assert release.routes() == routes


@pytest.mark.parametrize("obstacle", [None, "webhook", "public"])
@pytest.mark.parametrize(
    ("before", "after"),
    [
        (["IPv4"], ["IPv4", "IPv6"]),
        (["IPv4"], ["IPv6", "IPv4"]),
        (["IPv4", "IPv6"], ["IPv4"]),
        (["IPv4", "IPv6"], ["IPv6"]),
    ],
)
async def test_a_change_of_ip_families_and_selector_loses_no_connection(
    release, before, after, obstacle
):
    await release.deploy(ipFamilies=before)
    release.obstruct(obstacle)
    release.select("green", ipFamilies=after)
    assert all(await release.lossless(6))
    wanted = set(after) & set(before) if obstacle else set(after)
    assert {family for _, family, _ in release.routes()} == wanted
    assert set(release.api.get(COMPANION)["spec"]["ipFamilies"]) == wanted | {before[0]}
    assert release.reached() == {"http": {("green", 8080)}}


@pytest.mark.parametrize("obstacle", [None, "quota", "public"])
async def test_a_switch_of_the_backend_annotation_loses_no_connection(release, obstacle):
    await release.deploy()
    release.obstruct(obstacle)
    for colour, target in [("blue", 8080), ("green", 8081)]:
        ports = [ADMIN, HTTP | {"port": target, "targetPort": target}]
        spec = {"selector": {"colour": colour}, "ports": ports}
        release.api.service(colour, spec, **{"global": ""})
    for colour, target in [("green", 8081), ("blue", 8080)]:
        release.api.service(spec={"selector": None}, backend=colour)
        assert all(await release.lossless())
        assert release.reached() == {"http": {(colour, target)}}
    assert (ChangeOp.DELETE.value, COMPANION) not in release.api.writes


@pytest.mark.parametrize("listed", [[HTTP], [METRICS]])
async def test_a_backend_port_is_closed_when_the_global_service_stops_listing_it(release, listed):
    await release.deploy(ports=[HTTP, ADMIN])
    routes = release.routes()
    spec = {"selector": {"colour": "blue"}, "ports": [HTTP, ADMIN]}
    release.api.service("pods", spec, **{"global": ""})
    release.api.service(spec={"selector": None, "ports": listed}, backend="pods")
    await release.lossless(6)
    still_open = [one[2].name for one in routes if forwarded_to(release.api.objects, *one)]
    assert still_open == list(release.reached()) == ["http"] * (HTTP in listed)
