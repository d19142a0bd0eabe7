"""Applies random histories to a source directory, and compares the peer's state with a model."""

import asyncio
import os
import shutil
from errno import EMFILE
from itertools import count

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from replicator.gossip.origins.elements import place_of
from testbed.virtual.agent_harness import AgentHarness, manifest
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.source_accidents import dangle
from tests.integration.source_model import (
    DANGLING,
    EMPTY,
    Slice,
    SourceModel,
    StoredJournal,
)
from tests.support.volumes import Volumes

PATHS = st.sampled_from(["a.yaml", "b.yaml", "team/c.yaml", "volume/d.yaml", "volume/e.yaml"])
SLICES = st.sampled_from(["cart-1", "cart-2", "pay-1", "mail-1"])
WRITES = st.tuples(st.sampled_from(["edit", "link"]), PATHS, SLICES)
CHANGES = st.one_of(
    WRITES,
    st.tuples(st.sampled_from(["spoil", "truncate", "dangle", "delete"]), PATHS),
    st.tuples(st.just("rename"), PATHS, PATHS),
    st.tuples(st.sampled_from(["toggle_mount", "toggle_readable", "recreate_team"])),
)
RESTARTS = st.tuples(
    st.just("restart"), st.sampled_from(["current", "old", "lost"]), st.lists(CHANGES, max_size=3)
)
STEPS = st.lists(
    st.booleans().flatmap(lambda restarts: RESTARTS if restarts else CHANGES),
    min_size=4,
    max_size=10,
)


class Source:
    """Makes each change both on the disk and in the model."""

    def __init__(self, agents, monkeypatch):
        self.model = SourceModel()
        self._agents = agents
        self._root = agents.folder / "fjord/source"
        self._numbers = count(1)
        self._backup = None
        self._volumes = Volumes(agents.folder, monkeypatch)
        self._volumes.mount(self._root / "volume")
        (self._root / "team").mkdir()
        scandir = os.scandir

        def list_if_readable(path):
            if path == self._root and not self.model.is_readable:
                raise OSError(EMFILE, os.strerror(EMFILE))
            return scandir(path)

        monkeypatch.setattr(os, "scandir", list_if_readable)

    def change(self, action, *arguments):
        if self.model.is_mounted or not any("volume/" in argument for argument in arguments):
            getattr(self, action)(*arguments)

    def _place(self, path, content, *, is_link=False):
        text = content
        if isinstance(content, Slice):
            text = manifest(content.address, name=content.name, service=content.service)
        file = self._agents.folder / f"content-{next(self._numbers)}"
        file.write_text(text)
        if is_link:
            file.with_suffix(".link").symlink_to(file)
            file = file.with_suffix(".link")
        file.replace(self._root / path)
        self.model.disk[path] = content

    def edit(self, path, name):
        self._place(path, Slice(name, f"10.1.0.{next(self._numbers)}"))

    def link(self, path, name):
        self._place(path, Slice(name, f"10.1.0.{next(self._numbers)}"), is_link=True)

    def spoil(self, path):
        self._place(path, f"kind: [{next(self._numbers)}")

    def truncate(self, path):
        self._place(path, EMPTY)

    def dangle(self, path):
        dangle(self._root / path)
        self.model.disk[path] = DANGLING

    def delete(self, path):
        (self._root / path).unlink(missing_ok=True)
        self.model.disk.pop(path, None)

    def rename(self, old, new):
        if old in self.model.disk:
            (self._root / old).replace(self._root / new)
            self.model.disk[new] = self.model.disk.pop(old)

    def recreate_team(self):
        (self._root / "team").rename(self._agents.folder / f"team-{next(self._numbers)}")
        (self._root / "team").mkdir()
        self.model.disk.pop("team/c.yaml", None)

    def toggle_mount(self):
        toggle = self._volumes.unmount if self.model.is_mounted else self._volumes.mount
        toggle(self._root / "volume")
        self.model.is_mounted = not self.model.is_mounted

    def toggle_readable(self):
        self.model.is_readable = not self.model.is_readable

    async def restart(self, kind, changes):
        await self._agents.stop("fjord")
        state = self._agents.folder / "fjord/state"
        current = state.rename(state.with_name(f"state-{next(self._numbers)}")), self.model.journal
        journal = StoredJournal()
        if chosen := {"current": current, "old": self._backup, "lost": None}[kind]:
            folder, journal = chosen
            shutil.copytree(folder, state)
        self._backup = current
        for change in changes:
            self.change(*change)
        self.model.start(journal)
        await self._agents.start("fjord")


def replicated(agents):
    remote = agents["mesa"].agent.replica.remotes["fjord"]
    return {place_of(element)[2] for element, _, _ in remote.elements.live()} - {""}


def addresses(contents):
    return {content.address for content in contents if isinstance(content, Slice)}


async def check(agents, model):
    """Assert that the peer reaches the model's state, and that nothing flickers on the way."""
    before = addresses(model.at_peer)
    model.scan()
    after = addresses(model.at_peer)
    on_disk = addresses(model.disk.values())
    for _ in range(100):
        await asyncio.sleep(0.12)
        assert before & after <= replicated(agents) <= before | after | on_disk
    assert replicated(agents) == after


@in_virtual_time
async def play(folder, monkeypatch, writes, steps):
    async with AgentHarness(folder, ("fjord", "mesa")) as agents:
        source = Source(agents, monkeypatch)
        for write in writes:
            source.change(*write)
        await agents.settle()
        source.model.scan()
        for action, *arguments in steps:
            if action == "restart":
                await source.restart(*arguments)
            else:
                source.change(action, *arguments)
            await check(agents, source.model)


@pytest.mark.slow
@settings(max_examples=20)
@given(writes=st.lists(WRITES, min_size=2, max_size=5), steps=STEPS)
def test_the_peer_has_what_the_two_rules_give(tmp_path_factory, writes, steps):
    with pytest.MonkeyPatch.context() as monkeypatch:
        play(tmp_path_factory.mktemp("s"), monkeypatch, writes, steps)
