"""What a plan remembers of the one before saves time, and changes nothing."""

from __future__ import annotations

import copy
from collections.abc import Callable, Sequence
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from clusters.model import ChangeOp, Endpoint, Manifest, Port, PortSet, SliceChange
from clusters.names import NOWHERE, SliceOwner
from clusters.reading.combining import under_ports
from clusters.slices.batching import SliceBatches
from clusters.slices.observed import observe
from clusters.slices.plan import Plan, full_plan
from clusters.slices.plan_cache import PlanCache
from tests.clusters.makers import CART, edited, endpoint, endpoint_sets

CLUSTERS = st.sampled_from(["mesa", "tundra"])
OWNED = SliceOwner(owner={"kind": "ServiceImport", "name": "cart", "uid": "1"}, proxied="derived")


def _lend(item: Manifest, other: Manifest) -> None:
    item["endpoints"] = [*item["endpoints"], other["endpoints"][0]]


def _rename(item: Manifest, _: Manifest) -> None:
    item["metadata"]["name"] += "x"


EDITS: list[Callable[[Manifest, Manifest], object]] = [
    _lend,
    _rename,
    lambda item, _: item["endpoints"].pop(),
    lambda item, other: item.update(endpoints=other["endpoints"]),
    lambda item, _: item["endpoints"][0]["conditions"].update(ready=None),
    lambda item, _: item["metadata"].update(labels={}),
    lambda item, _: item["metadata"].update(annotations={}),
    lambda item, other: item["metadata"].update(annotations=other["metadata"]["annotations"]),
    lambda item, _: item.update(addressType="IPv6"),
    lambda item, _: item.update(ports=None),
]


class World:
    """A service that lives, and the slices of it; what did not change is the same object."""

    def __init__(self, data: st.DataObject) -> None:
        self.draw = data.draw
        self.slices: dict[str, Manifest] = {}
        self.stated: dict[str, list[Endpoint]] = {
            cluster: self.draw(endpoint_sets) for cluster in ("mesa", "tundra")
        }
        self.given: Callable[[list[Endpoint]], Sequence[Endpoint]] = list
        self.memory = PlanCache()
        self.limit, self.belonging = 3, NOWHERE

    def change(self) -> None:
        """An endpoint comes, goes, or is another one than it was."""
        endpoints = self.stated[self.draw(CLUSTERS)]
        if endpoints and self.draw(st.booleans()):
            endpoints.pop(self.draw(st.integers(0, len(endpoints) - 1)))
        fresh = self.draw(endpoint)
        endpoints[:] = [one for one in endpoints if one.identity != fresh.identity]
        if self.draw(st.booleans()):
            endpoints.insert(self.draw(st.integers(0, len(endpoints))), fresh)

    def spoil(self) -> None:
        """Somebody else writes a slice of ours, or deletes it."""
        names = sorted(self.slices)
        if names:
            name, other = self.draw(st.sampled_from(names)), self.draw(st.sampled_from(names))
            item = copy.deepcopy(self.slices[name])
            if item["endpoints"] and self.slices[other]["endpoints"]:
                self.draw(st.sampled_from(EDITS))(item, self.slices[other])
                if item["metadata"]["name"] == name:
                    del self.slices[name]
                self.slices[item["metadata"]["name"]] = item

    def copy(self) -> None:
        """All endpoints of a cluster are made anew, as when it is drained."""
        endpoints = self.stated[self.draw(CLUSTERS)]
        endpoints[:] = map(replace, endpoints)

    def vary(self) -> None:
        """Other terms."""
        self.limit = self.draw(st.integers(1, 5))
        self.belonging = self.draw(st.sampled_from([NOWHERE, OWNED]))

    def apply(self, change: SliceChange) -> None:
        """Carry out a write."""
        if change.op is ChangeOp.DELETE:
            del self.slices[change.name]
        else:
            self.slices[change.name] = copy.deepcopy(change.manifest)

    def plan(self, memory: PlanCache | None, known: frozenset[str]) -> Plan:
        return full_plan(
            CART,
            {cluster: self.given(those) for cluster, those in self.stated.items()},
            list(self.slices.values()),
            limit=self.limit,
            deletable=known.__contains__,
            belonging=self.belonging,
            memory=memory,
        )


@settings(max_examples=150, deadline=None)
@given(st.data())
def test_a_plan_that_remembers_is_the_one_made_from_nothing(data: st.DataObject) -> None:
    world = World(data)
    steps = [World.change, World.change, World.spoil, World.copy, World.vary, lambda _: None]
    for step in data.draw(st.lists(st.sampled_from(steps), min_size=2, max_size=12)):
        step(world)
        known = data.draw(st.frozensets(CLUSTERS))
        remembered, fresh = world.plan(world.memory, known), world.plan(None, known)
        assert remembered == fresh
        for change in remembered.changes[: data.draw(st.sampled_from([99, 99, 1, 0]))]:
            world.apply(change)


def written(world: World) -> set[tuple[str | None, str, PortSet]]:
    found = map(observe, world.slices.values())
    return {(one.cluster, address, one.ports) for one in found for address in one.addresses}


@settings(max_examples=150, deadline=None)
@given(st.data())
def test_plans_by_turns_lose_nothing_stated_and_leave_nothing_to_do(data: st.DataObject) -> None:
    world, known, asked = World(data), frozenset({"mesa", "tundra"}), list[None]()
    world.stated["mesa"] = [Endpoint(f"10.99.0.{number}", None) for number in range(1, 13)]
    world.memory.batches = SliceBatches(lambda: asked.append(None), at_once=1)
    world.given = edited

    def turn() -> bool:
        asked.clear()
        stated = {(name, *one.identity) for name, those in world.stated.items() for one in those}
        staying, changes = written(world) & stated, world.plan(world.memory, known).changes
        for change in changes:
            world.apply(change)
        assert staying <= written(world)
        return bool(asked or changes)

    for lap in range(3):
        turn()
        mesa = world.stated["mesa"]
        for at in data.draw(st.sets(st.integers(0, len(mesa) - 1))):
            others = [replace(mesa[at], ready=False), Endpoint(f"10.98.{lap}.{at + 1}", None)]
            mesa[at] = data.draw(st.sampled_from(others))
        world.change()
    assert not all(turn() for _ in range(20))
    assert world.plan(None, known).changes == ()


@pytest.mark.parametrize("refused", [False, True])
def test_a_restart_has_each_slice_planned_in_its_turn_and_none_made(*, refused: bool) -> None:
    asked, slices = list[None](), dict[str, Manifest]()
    memory = PlanCache(batches=SliceBatches(lambda: asked.append(None), at_once=2))
    old, new = (edited(Endpoint(f"10.{net}.0.{n}", None) for n in range(1, 19)) for net in (1, 2))

    def planned(stated: Sequence[Endpoint]) -> dict[str, Manifest]:
        there = list(slices.values())
        plan = full_plan(CART, {"mesa": stated}, there, limit=3, deletable=bool, memory=memory)
        return {change.name: copy.deepcopy(change.manifest) for change in plan.changes}

    slices |= planned(old)
    for turn in (1, 2, 3):
        writes = planned(new)
        assert writes.keys() <= slices.keys()
        assert (len(writes), len(asked)) == (2 * turn if refused else 2, min(turn, 2))
        slices |= {} if refused else writes


def test_endpoints_that_are_made_anew_for_each_plan_ask_for_no_other() -> None:
    """Nine slices with a port that is left out here were planned for ever, and nothing else ran."""
    asked, there = list[None](), list[Manifest]()
    memory = PlanCache(batches=SliceBatches(lambda: asked.append(None)))
    ports = Port("http", 80), Port("metrics", 90)
    stated = edited(Endpoint(f"10.1.0.{n}", ports) for n in range(1, 10))
    for _ in range(3):
        shown = {"mesa": under_ports(stated, lambda _: ports[:1])}
        plan = full_plan(CART, shown, there, limit=1, deletable=bool, memory=memory)
        there += [change.manifest for change in plan.changes]
    assert (len(there), asked) == (9, [])
