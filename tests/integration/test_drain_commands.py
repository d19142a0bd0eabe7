"""`impact` and `drain --dry-run, --evacuate, --wait` against three running agents."""

import asyncio

import pytest

from clusters.errors import WriteError
from clusters.model import ServiceKey
from replicator.cli import impact
from replicator.errors import UnreachableError
from replicator.failover.routing.model import Output
from replicator.reports.views import drains as drain_views
from tests.integration import drain_fixtures
from tests.support.slow_cases import slow_after_first

cli = drain_fixtures.cli

CART = ServiceKey("shop", "cart")


def effects(done):
    rows = done.document["items"]
    return [(row["service"], row["clients_in"], row["effect"], *row["after"]) for row in rows]


async def test_impact_and_drain_dry_run_cover_every_reachable_cluster_and_change_nothing(
    agents, cli
):
    moved = [("cart", name, "moved", "tundra") for name in ("mesa", "tundra")]
    outage = await cli("impact", "fjord", "-o", "json")
    assert (outage.status, outage.document["lost"]) == (1, ["shop/pay"])
    assert effects(outage) == [("pay", "mesa", "lost"), ("pay", "tundra", "lost"), *moved]
    assert effects(await cli("drain", "fjord", "--dry-run", "--last", "-o", "json")) == effects(
        outage
    )
    drain = await cli("drain", "fjord", "--dry-run", "-o", "json")
    assert (drain.status, effects(drain)[0]) == (1, ("pay", "mesa", "stranded", "fjord"))
    one = await cli("drain", "fjord", "--dry-run", "--service", "shop/cart", "-o", "json")
    assert (one.status, effects(one)) == (0, moved)
    assert "No traffic would move for clients in fjord, tundra" in (await cli("impact", "mesa")).out
    assert "did you mean fjord" in (await cli("impact", "fjrod")).error
    assert (await cli("impact", "fjord", "--service", "shop/crat")).status == 2
    assert agents["mesa"].views.operations.history() == []

    await agents.stop("tundra")
    await agents.until(lambda: not agents["mesa"].agent.links.connected("tundra"))
    text = (await cli("impact", "fjord")).out
    assert "1 service would have no endpoints." in text
    assert "Could not check tundra" in text
    waited = await cli("drain", "tundra", "--wait")
    assert waited.status == 0
    assert "could not confirm tundra" in waited.err


@pytest.mark.parametrize("command", slow_after_first(["drain fjord", "weight fjord 50"]))
@pytest.mark.parametrize("pending", [[3, 1, 0], [3, 2, 2]], ids=["finished", "stalled"])
async def test_the_cli_checks_a_decisions_effect_only_after_pending_writes_stop_decreasing(
    agents, cli, monkeypatch, command, pending
):
    left, seen, views = list(pending), [], drain_views.DrainViews
    imports, progress, predict = agents["mesa"].local.imports, views.progress, views.impact

    def slow_progress(self, *query):
        return progress(self, *query) | {"pending": left.pop(0) if self.imports is imports else 0}

    def recorded_impact(self, *query):
        seen.append(len(left))
        return predict(self, *query)

    monkeypatch.setattr(impact, "_POLL_SECONDS", 0)
    monkeypatch.setattr(views, "progress", slow_progress)
    monkeypatch.setattr(views, "impact", recorded_impact)
    done = await cli(*command.split())
    assert (done.status, set(seen)) == (0, {0})
    assert "could not check" not in done.err


async def test_an_evacuation_lasts_only_as_long_as_its_drain(agents, cli):
    def local_clients():
        return agents["fjord"].local.imports.router.route(CART, Output.XDS).active

    done = await cli("drain", "fjord", "--evacuate", "--wait")
    assert (done.status, "fjord is only partly evacuated" in done.out) == (1, True)
    assert "cannot move the local clients of shop/cart" in done.err, (
        "directory output has no local half"
    )
    preview = await cli("drain", "fjord", "--evacuate", "--dry-run", "--service", "shop/cart")
    assert (preview.status, "because:    they use the Service's own" in preview.out) == (1, True)
    assert local_clients() == ("tundra",)
    assert b"ready: false" in b"".join(agents.contents("tundra", "fjord").values())
    (row,) = agents["tundra"].views.operations.decisions()
    assert (row["kind"], row["setting"], row["evacuated"]) == ("drain", "drained", True)
    await cli("drain", "fjord", "--wait")
    assert local_clients() == ("fjord", "tundra")
    await cli("drain", "fjord", "--evacuate", "--wait")
    assert local_clients() == ("tundra",)
    await cli("undrain", "fjord")
    await agents.until(lambda: "fjord" in local_clients())
    assert " ended " in (await cli("history")).out
    assert not any(row["in_force"] for row in agents["fjord"].views.operations.history())


async def test_drain_wait_fails_and_names_a_cluster_that_cannot_write(agents, cli, monkeypatch):
    async def reject(_):
        raise WriteError("denied by policy", retryable=False)

    monkeypatch.setattr(agents["tundra"].local.target, "apply", reject)
    done = await cli("drain", "fjord", "--wait", "--timeout", "0s")
    assert done.status == 1
    assert "could not confirm tundra: 1 service not written yet" in done.err
    assert "denied by policy" in done.err
    for command in ("drain fjord", "drain fjord --dry-run", "impact fjord", "weight fjord 0"):
        done = await cli(*command.split(), "--service", "shop/cart")
        assert "the EndpointSlices cannot be written: denied by policy" in done.out + done.err


@pytest.mark.slow
@pytest.mark.parametrize("command", ["drain fjord", "drain fjord --wait", "weight fjord 0"])
async def test_a_service_that_no_other_cluster_serves_is_listed_as_unmoved(agents, cli, command):
    done = await cli(*command.split())
    assert (done.status, "fjord is drained" in done.out) == (int("--wait" in command), False)
    assert "cannot move the clients of shop/pay in mesa: no other cluster" in done.err
    unmoved = [line for line in done.err.splitlines() if "the local clients of" not in line]
    assert "shop/cart" not in "".join(unmoved)
    assert "selector" not in done.err, "these agents read directories"
    assert agents["mesa"].views.operations.decisions()[0]["in_force"]


async def test_a_weight_that_rounds_up_to_all_endpoints_is_noted(cli):
    done = await cli("weight", "fjord", "50", "--service", "shop/cart")
    assert (done.status, "shop/cart in mesa: the weight rounds up" in done.err) == (0, True)


async def test_drain_wait_retries_failed_progress_queries_and_succeeds(cli, monkeypatch):
    progress, failures = drain_views.DrainViews.progress, [UnreachableError("restarting")] * 3

    def flaky(*arguments):
        if failures:
            raise failures.pop()
        return progress(*arguments)

    monkeypatch.setattr(drain_views.DrainViews, "progress", flaky)
    done = await cli("drain", "fjord", "--wait", "--service=shop/cart")
    assert (done.status, done.err.count("has written the drain")) == (0, 3)


async def test_a_cluster_in_shadow_mode_does_not_confirm_a_drain(agents, cli):
    await agents.stop("tundra")
    agents.settings["target"] = agents.config("tundra")["target"] | {"mode": "shadow"}
    await agents.start("tundra")
    await agents.until(lambda: agents.is_synced("tundra"))
    done = await cli("drain", "fjord", "--wait", "--service", "shop/cart")
    assert (done.status, "only partly drained" in done.out) == (1, True)
    assert "clients of shop/cart in tundra: the agent is in shadow mode" in done.err
    assert "could not confirm tundra: it is in shadow mode" in done.err


async def test_a_new_agent_does_not_confirm_a_drain_before_it_can_write(agents, cli, monkeypatch):
    await cli("drain", "fjord", "--wait")
    order = int(agents["mesa"].views.operations.decisions()[0]["order"])
    await agents.stop("tundra")
    restored = asyncio.Event()
    monkeypatch.setattr("replicator.agent.failover.Failover.restored", lambda _: restored.wait())
    parts = await agents.start("tundra")
    await agents.until(lambda: agents.is_synced("tundra") and parts.local.imports.inventory.listed)
    views = drain_views.DrainViews(parts.local.imports, parts.agent.replica.decisions)
    assert not views.progress("fjord", "", order)["received"]
    restored.set()
    await agents.until(lambda: views.progress("fjord", "", order)["received"])


async def test_the_closing_delay_of_a_drain_replicates_and_ends_with_a_later_drain(agents, cli):
    def delay():
        return agents["tundra"].remote_view.rules.traffic("fjord", CART).close_after

    assert (await cli("drain", "fjord", "--close-connections-after", "1m30s")).status == 0
    await agents.until(lambda: delay() == 90)
    assert (await cli("drain", "fjord")).status == 0
    await agents.until(lambda: delay() is None)


@pytest.mark.parametrize("words", [("30",), ("5m", "--wait")])
async def test_a_drain_with_an_unusable_closing_delay_is_rejected_whole(agents, cli, words):
    done = await cli("drain", "fjord", "--close-connections-after", *words)
    assert (done.status, "--close-connections-after" in done.err) == (2, True)
    assert not agents["mesa"].remote_view.rules.settings
