"""A damaged or absent file holds back its own services, and neither others nor decisions."""

import asyncio
import os
import shutil
from errno import EMFILE

import pytest
import yaml

from clusters.folder import manifest_file
from clusters.model import ServiceKey
from testbed.virtual.agent_harness import AgentHarness, manifest
from tests.integration.modes.history import service_of
from tests.integration.source_accidents import (
    DAMAGES,
    FOUR,
    ONE,
    THREE,
    TWO,
    becomes,
    dangle,
    doctor,
    happen,
    keep_uid_in_target,
    stays,
)
from tests.support.slow_cases import slow_after_first

CART, PAY = ServiceKey("shop", "cart"), ServiceKey("shop", "pay")
TEMPLATE = "{{ range services }}\nkind: ["


@pytest.fixture
async def agents(folder, capsys):
    async with AgentHarness(folder, ("fjord", "mesa"), capsys) as harness:
        yield harness
        await harness.stop()


@pytest.fixture
def source(agents):
    return agents.folder / "fjord/source"


async def outdate_journal(agents, *addresses):
    """Move cart to ``addresses``, and stop fjord with the journal from before that."""
    state = agents.folder / "fjord/state"
    await happen(agents, "stopped", lambda: shutil.copytree(state, agents.folder / "backup"))
    agents.export("fjord", *addresses)
    await becomes(agents, *addresses)
    await agents.stop("fjord")
    shutil.rmtree(state)
    (agents.folder / "backup").rename(state)


def write_pay(source, address):
    (source / "pay.yaml").write_text(manifest(address, name="pay", service="pay"))


@pytest.mark.parametrize("when", ["running", "stopped"])
@pytest.mark.parametrize("damage", ["dangling", "invalid", "truncated"])
async def test_an_intact_file_wins_over_a_damaged_one(agents, source, when, damage):
    def move_cart():
        DAMAGES[damage](source / "10-cart.yaml")
        (source / "20-cart.yaml").write_text(manifest(THREE, FOUR))

    (source / "10-cart.yaml").write_text(manifest(ONE, TWO))
    await agents.settle()
    await happen(agents, when, move_cart)
    await becomes(agents, THREE, FOUR)
    (source / "20-cart.yaml").unlink()
    await becomes(agents)


@pytest.mark.slow
@pytest.mark.parametrize("damage", DAMAGES)
async def test_a_damaged_file_keeps_no_address_of_another_service(agents, source, damage):
    def damage_pay_and_move_cart():
        DAMAGES[damage](source / "pay.yaml")
        agents.export("fjord", THREE)

    agents.export("fjord", ONE)
    write_pay(source, TWO)
    await agents.settle()
    await happen(agents, "stopped", damage_pay_and_move_cart)
    await agents.until(lambda: sorted(agents.written("mesa")["fjord"]) == [TWO, THREE])
    health = agents["fjord"].local.source.health()
    assert (health.may_hide(PAY), health.may_hide(CART)) == (True, False)
    await happen(agents, "stopped", lambda: None)
    await stays(agents, TWO, THREE, seconds=15)


async def test_a_damaged_file_of_a_backend_holds_back_its_global_service(agents, source):
    agents.overrides["fjord"] = {"source": {"export": "annotated"}}
    front = service_of("cart", {"global": "true", "backend": "pay"})
    del front["spec"]["selector"]
    (source / "services.yaml").write_text(yaml.safe_dump_all([front, service_of("pay", {})]))
    write_pay(source, TWO)
    await agents.settle()
    await happen(agents, "stopped", lambda: DAMAGES["invalid"](source / "pay.yaml"))
    await stays(agents, TWO)


async def test_without_a_journal_a_damaged_file_may_hide_any_service(agents, source):
    (source / "template.yaml").write_text(TEMPLATE)
    await agents.settle()
    assert agents["fjord"].local.source.health().may_hide(PAY)
    (source / "template.yaml").unlink()
    await agents.until(lambda: not agents["fjord"].local.source.health().may_hide(PAY))


@pytest.mark.slow
async def test_an_old_journal_publishes_beside_a_template_that_defined_nothing(agents, source):
    (source / "template.yaml").write_text(TEMPLATE)
    agents.export("fjord", ONE, TWO)
    await agents.settle()
    await outdate_journal(agents, THREE)
    await agents.start("fjord")
    await stays(agents, THREE, seconds=15)
    write_pay(source, FOUR)
    await becomes(agents, THREE, FOUR)
    await stays(agents, THREE, FOUR, seconds=15)


@pytest.mark.slow
async def test_an_old_journal_waits_for_a_template_that_has_changed(agents, source):
    (source / "template.yaml").write_text(TEMPLATE)
    agents.export("fjord", ONE, TWO)
    await agents.settle()
    await outdate_journal(agents, THREE)
    (source / "template.yaml").write_text(f"{TEMPLATE} ")
    await agents.start("fjord")
    write_pay(source, FOUR)
    await stays(agents, THREE)


@pytest.mark.parametrize("has_links", slow_after_first([False, True]))
async def test_an_old_journal_supplies_nothing_while_descriptors_are_short(
    agents, source, monkeypatch, has_links
):
    open_file = manifest_file._open
    refused = {source / "cart-aa1.yaml", source / "pay.yaml"}

    def open_unless_refused(path):
        if path in refused:
            raise OSError(EMFILE, os.strerror(EMFILE))
        return open_file(path)

    agents.export("fjord", ONE, TWO)
    await agents.settle()
    await outdate_journal(agents, THREE)
    write_pay(source, FOUR)
    monkeypatch.setattr(manifest_file, "_open", open_unless_refused)
    if not has_links:
        agents.cut_links("fjord")
    await agents.start("fjord")
    await stays(agents, THREE, seconds=15)
    refused.remove(source / "pay.yaml")
    await stays(agents, THREE, seconds=15)
    agents.network.heal("fjord", "mesa")
    await stays(agents, THREE)
    text = (await doctor(agents))[1]
    assert ("limit of open files" in text, "read permission" in text) == (True, False)
    refused.clear()
    await becomes(agents, THREE, FOUR)


@pytest.mark.parametrize("when", ["stopped", "stopped without journal"])
@pytest.mark.parametrize("is_new", [False, True])
async def test_a_file_of_zero_bytes_affects_nothing_else(agents, source, when, is_new):
    def move_cart():
        (source / "empty.yaml").touch()
        agents.export("fjord", THREE, FOUR)

    if not is_new:
        (source / "empty.yaml").touch()
    agents.export("fjord", ONE, TWO)
    await agents.settle()
    await happen(agents, when, move_cart)
    await becomes(agents, THREE, FOUR)


@pytest.mark.slow
async def test_an_old_journal_waits_for_a_truncated_file_that_it_knows(agents, source):
    agents.export("fjord", ONE)
    await agents.settle()
    await outdate_journal(agents, TWO)
    (source / "cart-aa1.yaml").write_text("")
    await agents.start("fjord")
    await stays(agents, TWO)


@pytest.mark.parametrize("content", ["", TEMPLATE])
async def test_an_upgrade_finds_that_a_damaged_file_defines_nothing(agents, source, content):
    (source / "template.yaml").write_text(content)
    agents.export("fjord", ONE)
    await agents.settle()
    await happen(agents, "upgraded", lambda: None)
    await agents.settle()
    await happen(agents, "stopped", lambda: agents.export("fjord", TWO))
    await becomes(agents, TWO)


async def test_a_file_that_was_damaged_at_the_upgrade_stays_published(agents, source):
    agents.export("fjord", ONE)
    write_pay(source, TWO)
    await agents.settle()
    await happen(agents, "upgraded", lambda: DAMAGES["truncated"](source / "pay.yaml"))
    await stays(agents, ONE, TWO, seconds=15)
    await happen(agents, "stopped", lambda: agents.export("fjord", THREE))
    await becomes(agents, TWO, THREE)
    await stays(agents, TWO, THREE, seconds=15)


@pytest.mark.slow
async def test_a_journal_from_before_a_rename_is_outdated(agents, source):
    state = agents.folder / "fjord/state"
    agents.export("fjord", ONE)
    await agents.settle()
    shutil.copytree(state, agents.folder / "backup")
    (source / "cart-aa1.yaml").rename(source / "cart.yaml")
    await asyncio.sleep(10)
    await agents.stop("fjord")
    shutil.rmtree(state)
    (agents.folder / "backup").rename(state)
    DAMAGES["invalid"](source / "cart.yaml")
    await agents.start("fjord")
    await stays(agents, ONE)


STATES = {
    "always empty": lambda _: None,
    "zero bytes": lambda source: (source / "empty.yaml").touch(),
    "invalid": lambda source: (source / "cart.yaml").write_text(TEMPLATE),
    "dangling": lambda source: dangle(source / "cart.yaml"),
    "missing": shutil.rmtree,
}


@pytest.mark.parametrize("state", STATES)
@pytest.mark.parametrize("at", ["fjord", "mesa"])
async def test_a_drain_is_confirmed_whatever_the_state_of_a_source(agents, source, state, at):
    keep_uid_in_target(agents)
    agents.export("mesa", "10.2.0.1")
    await agents.settle()
    await happen(agents, "stopped without journal", lambda: STATES[state](source))
    await asyncio.sleep(5)
    answer = await agents.decide(at, "drain", "mesa", "drained")
    assert answer["told"] == sorted({"fjord", "mesa"} - {at})
    for name in agents.names:
        assert agents[name].agent.replica.decisions.rules.traffic("mesa", CART).drained
