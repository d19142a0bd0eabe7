"""The values of the JSON keys that say why `impact` or `drain --wait` is incomplete."""

import pytest

from replicator.failover.routing.model import Reachability
from tests.integration.drain_fixtures import cli  # noqa: F401 - a fixture

DRAIN = "drain", "fjord", "--wait", "--service=shop/cart", "--output=json"


@pytest.fixture
def run(cli, monkeypatch):  # noqa: F811
    monkeypatch.setattr("replicator.reports.views.decisions._CONFIRM_SECONDS", 0.2)
    return cli


def outcome(done):
    drain = done.document
    unconfirmed = [one["cluster"] for one in drain["unconfirmed"]]
    return done.status, unconfirmed, drain["timed_out"], drain["reached_nobody"]


async def test_a_drain_that_every_cluster_has_written_leaves_none_unconfirmed(run):
    assert outcome(await run(*DRAIN)) == (0, [], False, False)


async def test_a_stopped_cluster_that_is_not_needed_is_unconfirmed_without_a_timeout(agents, run):
    await agents.stop("fjord")
    assert outcome(await run(*DRAIN)) == (0, ["fjord"], False, False)


async def test_a_drain_that_reaches_no_remaining_cluster_has_timed_out(agents, run):
    await agents.stop("tundra")
    status, unconfirmed, *flags = outcome(await run(*DRAIN, "--timeout=1s"))
    assert (status, "tundra" in unconfirmed, flags) == (3, True, [True, True])


@pytest.fixture(params=[True, False], ids=["probes", "no probes"])
def probes(request, agents):
    agents.simulate_probes()
    agents.settings["probes"] = {"enabled": request.param}
    return request.param


async def test_impact_names_the_clusters_whose_probes_have_not_verified_the_path(
    agents, probes, run
):
    def is_verified(name):
        path = agents[name].local.imports.router.reported_path("fjord")
        return path is not None and path.state is Reachability.REACHABLE

    if probes:
        await agents.until(lambda: is_verified("mesa") and is_verified("tundra"))
    impact = (await run("impact", "fjord", "--output=json")).document
    assert impact["checked"] == ["mesa", "tundra"]
    assert impact["no_automatic_failover"] == ([] if probes else ["mesa", "tundra"])
