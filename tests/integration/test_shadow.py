"""An agent in shadow mode that compares with another agent's target directory."""

from __future__ import annotations

from collections.abc import AsyncIterator
from cProfile import Profile
from pathlib import Path
from typing import Any

import pytest

from tests.integration.world import World


class ShadowClusterset(World):
    """``tundra`` shadows ``mesa``. With a canary, only ``tundra`` writes."""

    canary: tuple[str, ...] = ()

    def _config(self, cluster: str) -> dict[str, Any]:
        config = super()._config(cluster)
        if cluster == "tundra":
            target = {"mode": "shadow", "path": "../mesa/target", "canary": self.canary}
            config["target"] = target
        elif cluster == "mesa" and self.canary:
            config["target"] = {"mode": "none"}
        return config

    @property
    def agrees(self) -> bool:
        shadow = self["tundra"].views.status()["shadow"]
        return shadow is not None and (shadow["services"], shadow["agree"]) == (1, 1)


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[ShadowClusterset]:
    made = ShadowClusterset(tmp_path)
    yield made
    for running in made.running.values():
        await running.end()


async def test_shadow_mode_agrees_and_then_reports_an_edited_slice(world: ShadowClusterset) -> None:
    world.write("fjord", "10.20.1.4", "10.20.1.5")
    await world.start_all()
    await world.until(lambda: world.agrees)
    assert await world.ask("tundra", "items", "shadow") == []
    explained = await world.ask("tundra", "explain", "shop", "cart", "10.20.1.4")
    assert "Here it would be written as ready" in " ".join(explained["endpoints"][0]["told"])
    assert "this agent does not write shop/cart" in " ".join(explained["notes"])
    metrics = world["tundra"].views.metrics().decode()
    assert 'replicator_shadow_services{verdict="agree"} 1.0' in metrics
    assert 'replicator_materialize_writes_total{operation="create"} 0.0' in metrics

    await world.running.pop("mesa").end()
    (path,) = (world.folder / "mesa" / "target").rglob("*.yaml")
    path.write_text(path.read_text().replace("10.20.1.4", "10.20.1.9"))
    changed = world.stats("mesa")
    await world.until(lambda: not world.agrees)

    rows = await world.ask("tundra", "items", "shadow")
    assert [(row["side"], row["address"], row["reason"]) for row in rows] == [
        ("ours", "10.20.1.4", "no existing slice lists it"),
        (
            "theirs",
            "10.20.1.9",
            "no cluster exports 10.20.1.9 of shop/cart, as far as tundra knows",
        ),
    ]
    assert world.stats("mesa") == changed, "shadow mode repairs nothing"


async def test_listing_differences_costs_a_bounded_number_of_calls_per_row(
    world: ShadowClusterset,
) -> None:
    """Other clusters can request the whole list."""
    former, present = ([f"10.20.{net}.{number}" for number in range(1, 201)] for net in (1, 2))
    world.write("fjord", *former)
    await world.start_all()
    await world.until(lambda: world.agrees)
    await world.running.pop("mesa").end()
    world.write("fjord", *present)
    shadow = world["tundra"].views.explanations.shadow
    await world.until(lambda: len([*shadow()]) == 400)

    with Profile() as profile:
        rows = [*shadow()]
    assert sum(one.callcount for one in profile.getstats()) < 100 * len(rows)
    reasons = {row["address"]: row["reason"] for row in rows if row["side"] == "theirs"}
    assert sorted(reasons) == sorted(former)
    assert all(why.startswith(f"fjord removed {one} of") for one, why in reasons.items())


async def test_a_canary_namespace_is_written_in_shadow_mode(world: ShadowClusterset) -> None:
    world.canary = ("sh*",)
    world.write("fjord", "10.20.1.4")
    await world.start_all()
    await world.until(lambda: world.written("mesa") == {"fjord": ["10.20.1.4"]})
    status = world["tundra"].views.status()["shadow"]
    assert status is not None
    assert (status["services"], status["canary"]) == (0, ["sh*"])


async def test_a_canary_with_failing_writes_reverts_to_comparison(world: ShadowClusterset) -> None:
    world.canary = ("shop",)
    target = world.folder / "mesa" / "target"
    target.mkdir(parents=True)
    (target / "shop").write_text("in the way of the namespace's folder")
    world.write("fjord", "10.20.1.4")
    await world.start_all()
    status = world["tundra"].views.status
    await world.until(lambda: "canary_ended" in {one["code"] for one in status()["problems"]})
    await world.until(lambda: (status()["shadow"] or {}).get("services") == 1)
    assert (status()["shadow"] or {}).get("canary") == []
    assert "write_refused" not in {one["code"] for one in status()["problems"]}
