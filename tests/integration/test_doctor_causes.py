"""The first entry of ``doctor`` names the cause of a fault that is injected into whole agents."""

import re
from random import Random

import orjson
import pytest

from replicator.gossip.transport.certificate_authority import issue
from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.directory_clusters import NODES
from testbed.virtual.tls_agent_harness import TlsAgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from testbed.waiting import eventually
from tests.integration.clustersets import healthy_clusterset
from tests.integration.diagnoses import blamed, causes_at
from tests.support.certificates import now
from tests.support.slow_cases import slow_after_first

TWO, THREE = ("oslo", "lima"), ("c1", "c2", "c3")
FOUR = ("zeta", "alpha", "mid", "beta")
MAX_LINES = 10


async def short_output(agents, at):
    done = await agents.command("doctor", at=at)
    assert (done.status, len(done.out.splitlines()) <= MAX_LINES) == (1, True), done.out
    return done.out


async def until_reported(agents, *observers, code):
    """Wait until each of these agents has a finding with the code."""
    for _ in range(60):
        findings = [(await agents.query(name, "status"))["findings"] for name in observers]
        if all(any(one["code"] == code for one in found) for found in findings):
            return
        await agents.clock.sleep(4)
    pytest.fail(f"not all of {observers} report {code}")


@pytest.mark.slow
@pytest.mark.parametrize(("names", "dark"), [(THREE, "c3"), (FOUR, "alpha")])
@in_virtual_time
async def test_a_dark_region_is_one_entry_from_inside_and_outside(folder, capsys, names, dark):
    async with healthy_clusterset(folder, capsys, names, "web", "pay") as agents:
        agents.deploy(dark, "solo")
        await agents.clock.sleep(5)
        agents.faults.drop_uplink(dark)
        for its_view_is_missing in (False, True):
            if its_view_is_missing:
                agents.cut_links(dark)
            await agents.clock.sleep(12)
            for at in (names[0], dark):
                assert blamed(await causes_at(agents, at)) == [
                    ("cluster_unreachable", "cluster", dark)
                ]
                assert (await short_output(agents, at)).startswith(f"cluster {dark}: ")
        (cause,) = await causes_at(agents, names[0])
        assert cause["services"] == {"failing": 1, "at_risk": 0, "outdated": 0, "served": 2}
        assert int(cause["since"]) > agents.clock.began_ns


@pytest.mark.slow
@pytest.mark.parametrize(("names", "lossy"), [(THREE, "c3"), (FOUR, "mid")])
@in_virtual_time
async def test_a_lossy_uplink_is_blamed_and_drained_only_if_that_strands_no_service(
    folder, capsys, names, lossy
):
    async with healthy_clusterset(folder, capsys, names, "web", "pay") as agents:
        agents.faults.drop_uplink(lossy, 0.2)
        await until_reported(agents, *names, code="packet_loss")
        assert blamed(await causes_at(agents, names[0])) == [("packet_loss", "cluster", lossy)]
        await short_output(agents, lossy)
        for form in ("table", "wide", "json"):
            out = (await agents.command("doctor", "-o", form, at=names[0])).out
            assert [name for name in names if f"drain {name}" in out] == [lossy]
        agents.deploy(lossy, "solo")
        await agents.clock.sleep(3)
        out = (await agents.command("doctor", "-o", "wide", at=names[0])).out
        assert "replicator drain" not in out
        assert f"only {lossy} can serve shop/solo" in out


@pytest.mark.slow
@in_virtual_time
async def test_loss_between_two_clusters_names_the_path_and_advises_no_drain(folder, capsys):
    async with healthy_clusterset(folder, capsys, TWO, "web", "pay") as agents:
        agents.faults.drop_uplink("lima", 0.5)
        await until_reported(agents, *TWO, code="packet_loss")
        out = await short_output(agents, "oslo")
        assert out.startswith("path between lima and oslo: packet loss since ")
        assert "drain" not in out


@in_virtual_time
async def test_timeouts_at_local_pods_too_are_reported_as_overload(folder, capsys):
    async with healthy_clusterset(folder, capsys, TWO, "web", "pay") as agents:
        rng = Random(0)
        agents.faults.drop(lambda *_: rng.random() < 0.5)
        await agents.clock.sleep(45)
        out = await short_output(agents, "oslo")
        assert "shop/pay, shop/web may be overloaded" in out.splitlines()[0]
        assert ("add pods" in out, "drain" in out) == (True, False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "delay", "later"), [(0.25, 0, [0.35]), (0.22, 40, [0.22] * 4)], ids=["severe", "mild"]
)
@in_virtual_time
async def test_loss_on_several_paths_is_never_called_overload(folder, capsys, first, delay, later):
    names = [f"c{number}" for number in range(2 + len(later))]
    async with healthy_clusterset(folder, capsys, names, "web", "pay") as agents:

        def lose(cluster, share):
            agents.faults.drop(lambda source, pod: (source, pod.cluster) == ("c0", cluster), share)

        lose("c1", first)
        await agents.clock.sleep(delay)
        for name, share in zip(names[2:], later, strict=True):
            lose(name, share)
        for _ in range(45):
            await agents.clock.sleep(2)
            findings = (await agents.query("c0", "status"))["findings"]
            assert not re.findall("add pods|overload", str(findings))
        assert sum(one["code"] == "packet_loss" for one in findings) == len(names) - 1


@pytest.mark.parametrize(
    ("place", "code"),
    slow_after_first(
        [
            ({}, "cluster_unreachable"),
            ({}, "path_unverified"),
            ({"node": "a1 a2"}, "zone_unreachable"),
            ({"node": "a1"}, "node_unreachable"),
            ({"node": "a1", "service": "web"}, "service_endpoint_unreachable"),
        ]
    ),
)
@in_virtual_time
async def test_refused_connections_are_not_blamed_on_routes(folder, capsys, place, code):
    async with AgentHarness(folder, TWO, capsys, probes=True) as agents:
        agents.deploy_everywhere("web", "pay")
        if code == "path_unverified":
            agents.faults.refuse_pods(cluster="lima")
        await agents.settle()
        agents.faults.refuse_pods(cluster="lima", **place)
        await agents.clock.sleep(14)
        cures = {one["code"]: one["cure"] for one in await causes_at(agents, "oslo")}
        assert "listen" in cures[code]
        assert not re.findall(
            ".*(?:routes|route to).*", (await agents.command("doctor", "-o", "wide", at="oslo")).out
        )


@in_virtual_time
async def test_a_lossy_cluster_with_most_pods_is_reported_as_still_in_use(folder, capsys):
    async with AgentHarness(folder, THREE, capsys, probes=True) as agents:
        for service in ("web", "pay"):
            for name, nodes in zip(THREE, (NODES[:2], NODES[2:], NODES * 5), strict=True):
                agents.deploy(name, service, nodes=nodes)
        await agents.settle()
        agents.faults.drop_uplink("c3", 0.5)
        await agents.clock.sleep(25)
        (cause,) = await causes_at(agents, "c1")
        assert (cause["clusters"], cause["services"]["at_risk"]) == (["c3"], 2)
        assert "stay in use for shop/pay, shop/web" in cause["details"][0]
        assert cause["cure"].endswith(
            "a drain would leave shop/pay 4 of its 24 endpoints for clients in c1; "
            "if those can take the load, run `replicator drain c3`"
        )
        explained = orjson.dumps(await agents.query("c1", "explain", "shop", "web", None)).decode()
        assert "c3 loses packets but stays in use: the others have 4 of 24 endpoints" in explained


@pytest.mark.slow
@in_virtual_time
async def test_a_fault_between_two_of_three_clusters_names_the_path(folder, capsys):
    async with healthy_clusterset(folder, capsys, THREE, "web", "pay") as agents:
        agents.faults.drop(lambda source, pod: {source, pod.cluster} == {"c1", "c3"})
        agents.network.cut("c1", "c3")
        await agents.clock.sleep(12)
        for at in THREE:
            assert blamed(await causes_at(agents, at)) == [
                ("cluster_unreachable", "path", "c1", "c3")
            ]


@in_virtual_time
async def test_agents_that_are_down_explain_a_pod_that_is_gone(folder, capsys):
    async with healthy_clusterset(folder, capsys, THREE, "web", "pay") as agents:
        await agents.kill("c3")
        agents.faults.drop_pods(cluster="c3", service="web", node="b1")
        await until_reported(agents, "c1", "c2", code="service_endpoint_unreachable")
        assert blamed(await causes_at(agents, "c1")) == [("unreachable", "cluster", "c3")]
        out = await short_output(agents, "c1")
        assert out.startswith("cluster c3: its agents are down or disconnected since ")
        (gone,) = (pod for pod in agents.clusters.pods.values() if pod[:3] == ("c3", "web", "b1"))
        assert out.count(gone.address) == 1


@pytest.mark.parametrize(
    ("nodes", "named"), slow_after_first([("a1 a2", "zone a unreachable"), ("b2", "node b2")])
)
@in_virtual_time
async def test_a_dark_zone_or_node_is_one_entry_that_names_it(folder, capsys, nodes, named):
    async with healthy_clusterset(folder, capsys, TWO, "web", "pay") as agents:
        agents.faults.drop_pods(cluster="lima", node=nodes)
        await agents.clock.sleep(25)
        assert [one["clusters"] for one in await causes_at(agents, "oslo")] == [["lima"]]
        assert named in (await short_output(agents, "oslo")).splitlines()[0]


@pytest.mark.parametrize("solo_in", ["c2", pytest.param("c3", marks=pytest.mark.slow)])
@in_virtual_time
async def test_two_faults_are_two_entries_ordered_by_harm(folder, capsys, solo_in):
    async with AgentHarness(folder, THREE, capsys, probes=True) as agents:
        agents.deploy_everywhere("web", "pay")
        agents.deploy(solo_in, "solo")
        await agents.settle()
        agents.faults.drop_uplink("c3")
        agents.cut_links("c3")
        agents.faults.drop(
            lambda at, pod: at != "c2" and pod.cluster == "c2" and pod.service != "pay"
        )
        await agents.clock.sleep(25)
        region = ("cluster_unreachable", "cluster", "c3")
        service = ("service_unreachable", "service", "c2")
        expected = [region, service] if solo_in == "c3" else [service, region]
        assert blamed(await causes_at(agents, "c1")) == expected


@pytest.mark.slow
@in_virtual_time
async def test_two_dark_regions_of_four_are_two_entries(folder, capsys):
    async with healthy_clusterset(folder, capsys, FOUR, "web", "pay") as agents:
        for name in ("alpha", "mid"):
            agents.faults.drop_uplink(name)
            agents.cut_links(name)
        await agents.clock.sleep(12)
        expected = [("cluster_unreachable", "cluster", name) for name in ("alpha", "mid")]
        assert sorted(blamed(await causes_at(agents, "zeta"))) == expected


@in_virtual_time
async def test_services_that_block_probes_are_one_warning_and_exit_with_0(folder, capsys):
    async with AgentHarness(folder, TWO, capsys, probes=True) as agents:
        agents.deploy_everywhere("web", "vault", "ledger")
        agents.faults.drop_pods(service="vault ledger")
        await agents.settle()
        await until_reported(agents, *TWO, code="service_unverified")
        await agents.clock.sleep(10)
        done = await agents.command("doctor", at="oslo")
        assert (done.status, done.out.count("warning:")) == (0, 1)
        assert done.out.startswith("clusters lima, oslo: warning: 2 services never accepted")


@in_virtual_time
async def test_a_service_that_cannot_be_probed_is_named_only_on_a_suspect_cluster(folder, capsys):
    async with AgentHarness(folder, TWO, capsys, probes=True) as agents:
        agents.deploy_everywhere("web")
        agents.deploy("lima", "pay")
        agents.deploy("lima", "sql", port=3306)
        await agents.settle()
        agents.faults.drop(lambda source, pod: source == "oslo" and pod[:2] == ("lima", "web"))
        await until_reported(agents, "oslo", code="service_unreachable")
        assert "shop/sql" not in await short_output(agents, "oslo"), "pay still answers there"
        (folder / "lima" / "source" / "pay.yaml").unlink()
        await agents.clock.sleep(5)
        out = await short_output(agents, "oslo")
        assert "clients stay there for what cannot be probed: shop/sql" in out
        assert "only lima can serve shop/sql" in out
        agents.deploy("oslo", "sql", port=3306)
        await agents.clock.sleep(3)
        assert "if lima is down, run `replicator drain lima`" in await short_output(agents, "oslo")


@pytest.mark.slow
@pytest.mark.parametrize("nodes", ["a1 a2 b1 b2", "a1 a2", "a1"])
@in_virtual_time
async def test_one_fault_takes_at_most_ten_lines_with_200_services(folder, capsys, nodes):
    async with AgentHarness(folder, TWO, capsys, probes=True) as agents:
        for number in range(200):
            agents.deploy("lima", f"app-{number}")
        await agents.settle()
        agents.faults.drop(lambda source, pod: source == "oslo" and pod.node in nodes.split())
        await agents.clock.sleep(30)
        assert "200 services" in await short_output(agents, "oslo")
        assert len(await causes_at(agents, "oslo")) == 1


@pytest.mark.slow
async def test_an_expired_certificate_is_one_entry_in_every_cluster(folder, capsys):
    """OpenSSL reads the real clock, so this test runs in real time."""
    async with TlsAgentHarness(folder, capsys=capsys, dialer_now=now) as agents:

        def install(name, days):
            agents._save(issue(agents.authority, name, [agents.host], now(), days), name)

        for name in agents.names:
            install(name, days=1)
        await agents.start_all()
        # Peers order keys by the second in which they were issued.
        issued = now()
        await agents.until(lambda: now() > issued)
        install("mesa", days=5 / 86400)
        assert agents["mesa"].tls.check()
        await agents.until(lambda: now() > agents["mesa"].tls.credentials.expires_at)
        for name in ("fjord", "tundra"):  # Open links would keep the former certificate.
            await agents.stop(name)
            await agents.start(name)
        peers = agents["fjord"].views.connections.peers
        await agents.until(lambda: peers()[-1]["state"] == "connected")

        async def doctor(at):
            agents.now = now()
            return await agents.command("doctor", at=at)

        for at in ("fjord", "mesa"):
            done = await eventually(lambda at=at: doctor(at), lambda one: one.status == 4)
            assert done.out.startswith("cluster mesa: its agent's certificate has expired")
            assert len(done.out.splitlines()) <= MAX_LINES
            assert re.findall("^(?:cluster|path)", done.out, re.MULTILINE) == ["cluster"], done.out
        await agents.stop()


@in_virtual_time
async def test_a_dead_local_node_fails_a_service_that_no_other_cluster_runs(folder, capsys):
    async with healthy_clusterset(folder, capsys, TWO, "web", "pay") as agents:
        agents.deploy("lima", "solo")
        await agents.clock.sleep(5)
        agents.faults.drop_pods(cluster="lima", node="b2")
        await until_reported(agents, *TWO, code="node_unreachable")
        await agents.clock.sleep(2)
        (cause,) = await causes_at(agents, "lima")
        assert cause["services"] == {"failing": 3, "at_risk": 0, "outdated": 0, "served": 0}
