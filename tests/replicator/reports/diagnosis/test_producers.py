"""Problems from the components that report them are grouped by their fields, in any wording."""

from dataclasses import replace
from datetime import timedelta

import pytest

from clusters.base import ClusterHealth, ResourceHealth
from clusters.errors import NamespaceUnavailableError, WriteError
from clusters.model import ServiceKey
from clusters.runtime.problem import Problem
from replicator.dataplane.connections import node_paths
from replicator.failover.probing.result import Result
from replicator.gossip.replication.clocks import Exchange, clock_problems
from replicator.gossip.transport.segments import Exchange as Padding
from replicator.reports.diagnosis.findings import with_findings
from replicator.reports.diagnosis.reports import diagnosis_of
from replicator.reports.views.health import outdated_view, problem_rows, readable
from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.replicator.dataplane.mtu import peer_harness
from tests.replicator.failover.controllers.regions import restarted
from tests.replicator.reports.diagnosis.reports import DOWN, MISSING, entries, nodes, sample, view
from tests.replicator.reports.views.reports import status_of
from tests.support.fake_views import good_status
from tests.support.routing_harness import RoutingHarness
from tests.support.writer_harness import CART, WriterHarness, running_writer

DENIED = WriteError("no label team", code="write_denied", retryable=True)


def reworded(problems):
    """Return a status document's problems, with sentences that reveal nothing."""
    problems = [replace(problem, message=problem.message[::-1]) for problem in readable(problems)]
    return {"problems": problem_rows(problems), "warnings": problem_rows(problems, warnings=True)}


def unrouted(failing, clusters):
    views = {node_paths.Path(name, "IPv4"): node_paths.NodeViews() for name in clusters}
    results = dict.fromkeys(failing, Result.TIMEOUT) | {"good": Result.ACCEPTED}
    for path in views.values():
        path.resample([node_paths.Sampled(("10.2.0.1", 80), CART)])
        for _ in range(4):
            path.record(("10.2.0.1", 80), results, 5, lossy=False)
    return reworded(node_paths.problems(views))


async def writer_after(error):
    async with running_writer(WriterHarness()) as harness:
        harness.cluster.refuse = lambda _: error
        harness.set_remote("10.20.1.4")
        await harness.settle()
        await harness.clock.run_for(60)
        return harness.writer


def test_a_node_without_routes_to_several_clusters_risks_the_services_of_each():
    paths = {name: {"serves": sample(f"shop/{name}")} for name in "bcde"}
    (entry,) = entries(a=view("a", "abcde", paths=paths, **unrouted(["n1"], "bcde")))
    assert entry.services["at_risk"] == 4


@pytest.mark.parametrize(("failing", "shown"), [(["n1"], None), (["n1", "n2"], ["n1", "n2"])])
def test_a_dead_node_explains_only_its_own_missing_route(failing, shown):
    witness = view("b", paths={"a": {"unreachable_nodes": nodes("n1")}})
    found = entries(a=view("a", **unrouted(failing, "c")), b=witness)
    parts = {entry.code: entry.parts for entry in found}
    assert (parts["node_unreachable"], parts.get("node_without_route")) == (["n1"], shown)


async def test_a_lost_link_explains_an_unconfirmed_view():
    async with running_writer(await restarted(WriterHarness())) as harness:
        harness.set_remote("10.20.1.5")
        await harness.advance(10.0)
        problems = reworded(harness.planner.problems())
    (entry,) = entries(a=view("a", ["fjord"], peers={"fjord": DOWN}, **problems), fjord=MISSING)
    assert (entry.code, len(entry.items)) == ("unreachable", 2)


def test_a_wrong_clock_is_one_entry_that_starts_with_its_cluster():
    right, wrong = Exchange(1000, 0), Exchange(1000, 60 * 10**9)
    (entry,) = entries(
        a=view("a", **reworded(clock_problems({"b": right, "c": wrong}))),
        c=view("c", **reworded(clock_problems({"a": wrong, "b": wrong}))),
    )
    assert entry.code == "own_clock_off"


def test_a_failing_watch_explains_the_error_of_the_source():
    watch = ResourceHealth("services", synced=True, error="no events", outdated_seconds=60)
    source = {"resources": [{"name": watch.name, "error": watch.error}]}
    problems = reworded(outdated_view(ClusterHealth((watch,))))
    (entry,) = entries(a=view("a", source=source, **problems))
    assert (entry.code, len(entry.items)) == ("view_outdated", 2)


@pytest.mark.parametrize(("error", "harm"), [(None, "served"), (DENIED, "at_risk")])
async def test_a_service_that_failed_over_is_served_only_if_its_agent_can_write(error, harm):
    region = RoutingHarness()
    region.service()
    region.publish(north=1)
    region.publish_zones("west", "a", "b")
    region.set_unreachable_zones(west=["a"])
    problems = reworded((await writer_after(error)).problems())
    first, *_ = entries(a=view("a", "a", routing=status_of(region)["routing"], **problems))
    assert first.services[harm] == 1


@pytest.mark.parametrize("count", [20, 21, 200])
async def test_an_entry_counts_the_refused_writes_that_the_agent_summarizes(count):
    writer = await writer_after(DENIED)
    for number in range(count - 1):
        writer.failing[ServiceKey("shop", f"app-{number}")] = writer.failing[CART]
    (entry,) = entries(a=view("a", **reworded(writer.problems())))
    assert entry.details[-1].endswith(f"(and {count - 3} more)")


async def test_a_missing_namespace_is_a_warning():
    lists = reworded((await writer_after(NamespaceUnavailableError("no shop"))).problems())
    assert [row["services"] for row in lists["warnings"]] == [["shop/cart"]]
    (entry,) = entries(a=view("a", **lists))
    assert (entry.code, entry.exit_status) == ("imports_waiting", 0)


@in_virtual_time
async def test_a_black_hole_on_a_link_risks_the_services_of_that_cluster():
    async with peer_harness.running() as mesa:
        mesa.outcome = lambda full_size: Padding.STALLED if full_size else Padding.COMPLETED
        await mesa.after(600)
        (entry,) = entries(a=view("a", ["mesa"], mtu=list(mesa.paths.rows())))
    assert (entry.code, entry.services["at_risk"]) == ("link_mtu", 1)


@in_virtual_time
async def test_an_agent_with_an_expired_certificate_is_blamed_as_a_cluster(tmp_path):
    async with AgentHarness(tmp_path, ["fjord"]) as agents:
        await agents.start_all()
        agents.now = agents["fjord"].tls.credentials.expires_at + timedelta(seconds=1)
        (entry,) = entries(fjord=diagnosis_of(with_findings(agents["fjord"].views.status())))
    assert (entry.scope, entry.clusters) == ("cluster", ["fjord"])
    assert "expired" in entry.message


@pytest.mark.parametrize(("key", "status"), [("problems", 0), ("problems", 1), ("warnings", 0)])
def test_an_unknown_problem_of_a_newer_agent_keeps_its_severity(key, status):
    row = Problem("of_release_9", "it is odd").to_json()
    finding = row | {"exit_status": status, "about": None, "key": "odd"}
    (entry,) = entries(a=diagnosis_of(good_status() | {key: [row], "findings": [finding]}))
    assert entry.exit_status == status


def test_a_warning_is_a_finding_but_not_in_problems():
    status = with_findings(good_status() | reworded([Problem("clusters_unchecked", "odd")]))
    assert status["problems"] == []
    assert [row["exit_status"] for row in status["findings"]] == [0]
