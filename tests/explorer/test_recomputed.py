"""The recomputation finds no outdated cache, and repairs none."""

from dataclasses import replace

import pytest

from testbed.world.schedule import Schedule
from tests.explorer.oracle.recomputed import Recomputed
from tests.explorer.planted_bugs import a_first_request_forgets_the_nodes
from tests.explorer.runner import HISTORIES, play

pytestmark = pytest.mark.slow

EVERY_CACHE = Schedule.parse(HISTORIES["every-cache-is-outdated"].read_text())


def test_each_cache_equals_its_recomputation_after_its_inputs_change():
    violations = play(EVERY_CACHE, until="recomputed/")
    assert [rule for rule in violations if rule.startswith("recomputed/")] == []


def test_agent_with_a_broken_index_probes_and_writes_the_same_with_and_without_the_check(
    monkeypatch,
):
    def played():
        events = []

        def listen(world):
            def note(*words):
                events.append((world.clock.now, str(words)))

            world.network.on_probe.append(note)
            world.clusters["east"].api.on_write.append(note)

        steps = tuple(step for step in EVERY_CACHE.steps if step.action != "subscribe")
        return play(replace(EVERY_CACHE, steps=steps), prepare=listen), events

    a_first_request_forgets_the_nodes(monkeypatch)
    violations, checked = played()
    assert "recomputed/node-index" in violations
    monkeypatch.setattr(Recomputed, "tick", lambda _: None)
    assert played()[1] == checked
