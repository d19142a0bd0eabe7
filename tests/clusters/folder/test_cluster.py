"""The directory cluster: which files it writes, leaves alone and repairs."""

import asyncio
import os
import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from clusters.errors import WriteError
from clusters.folder.cluster import DirectoryCluster
from clusters.folder.own_files import OwnFiles
from clusters.model import ChangeOp, Endpoint, LocalService, Port, ServiceKey, SliceChange
from clusters.runtime.clock import SystemClock
from clusters.settings import ExportMode, NamespaceFilter
from tests.clusters.folder.watched_directory import text_of, unprivileged
from tests.contract.directory_harness import DirectoryHarness
from tests.support.clock import FakeClock
from tests.support.slice_writes import plan

CART = ServiceKey("shop", "cart")
HTTP = (Port("http", 8080),)
ONE, TWO = "10.40.1.1", "10.40.1.2"


class PlannedDirectories(DirectoryHarness):
    """A cluster over a source and a target directory, with a slice planner."""

    def __init__(self, folder: Path) -> None:
        self.source, self.target = folder / "source", folder / "target"
        self.source.mkdir()
        super().__init__(self.source, self.target)

    def planned(self, *addresses: str, key: ServiceKey = CART) -> list[SliceChange]:
        remote = {"mesa": [Endpoint(one, HTTP) for one in addresses]} if addresses else {}
        observed = self.cluster.owned(key)
        return plan(key, remote, observed, deletable=lambda _: True)

    async def write(self, *addresses: str) -> Path:
        """Write a slice with exactly these addresses, and return its file."""
        for change in self.planned(*addresses):
            await self.cluster.apply(change)
        assert self.planned(*addresses) == []
        (path,) = self.target.rglob("*.yaml")
        return path

    def written(self) -> list[str]:
        return [
            address
            for manifest in self.cluster.owned(CART)
            for endpoint in manifest["endpoints"]
            for address in endpoint["addresses"]
        ]

    def error(self, name: str = "target") -> str:
        (found,) = (one for one in self.cluster.health().resources if one.name == name)
        return found.error or ""


@pytest.fixture
async def directories(tmp_path: Path) -> AsyncIterator[PlannedDirectories]:
    made = PlannedDirectories(tmp_path)
    async with made.running():
        await made.cluster.wait_synced()
        yield made


def harness_for(
    source: Path | None, target: Path | None, clock: FakeClock | None = None
) -> DirectoryHarness:
    return DirectoryHarness(source, target, clock)


# ---- the target --------------------------------------------------------------------------------


async def test_each_object_is_written_to_one_world_readable_file(
    directories: PlannedDirectories,
) -> None:
    path = await directories.write(ONE)
    (manifest,) = directories.cluster.owned(CART)
    assert path == directories.target / "shop" / f"{manifest['metadata']['name']}.yaml"
    assert yaml.safe_load(path.read_text()) == manifest
    assert path.stat().st_mode & 0o444 == 0o444
    assert [entry.name for entry in path.parent.iterdir()] == [path.name]


async def test_an_update_replaces_the_file_atomically(directories: PlannedDirectories) -> None:
    path = await directories.write(ONE)
    with path.open() as before:
        assert await directories.write(ONE, TWO) == path
        assert TWO not in before.read(), "an open reader still sees the old file"
    assert TWO in path.read_text()


async def test_deleting_the_last_file_removes_the_namespace_directory(
    directories: PlannedDirectories,
) -> None:
    path = await directories.write(ONE)
    (change,) = directories.planned()
    await directories.cluster.apply(change)
    assert not path.parent.exists()
    assert directories.target.exists()


async def test_a_delete_keeps_a_directory_that_has_foreign_files(
    directories: PlannedDirectories,
) -> None:
    path = await directories.write(ONE)
    other = path.with_name("README.md")
    other.write_text("mine")
    (change,) = directories.planned()
    await directories.cluster.apply(change)
    assert list(path.parent.iterdir()) == [other]


@pytest.mark.parametrize("damage", ["garbage", "emptied", "other object", "renamed", "binary"])
async def test_a_damaged_target_file_triggers_a_notification_and_is_repaired(
    directories: PlannedDirectories, damage: str
) -> None:
    path = await directories.write(ONE)
    directories.owned_keys.clear()
    if damage == "renamed":
        path.rename(path.with_name("elsewhere.yaml"))
    elif damage == "other object":
        path.write_text(path.read_text().replace("namespace: shop", "namespace: bank"))
    else:
        path.write_bytes({"garbage": b"kind: [", "emptied": b"", "binary": b"\0\xff"}[damage])
    await directories.until(lambda: CART in directories.owned_keys)
    assert directories.cluster.owned(CART) == ()
    assert bool(directories.error()) == (damage in {"garbage", "emptied", "binary"})
    for change in directories.planned(ONE):
        await directories.cluster.apply(change)
    assert directories.planned(ONE) == []
    assert directories.written() == [ONE]
    assert directories.error() == ""
    assert directories.cluster.health().counters == {"source_file_errors": 0}


async def test_a_damaged_managed_file_can_be_deleted(directories: PlannedDirectories) -> None:
    path = await directories.write(ONE)
    (change,) = directories.planned()
    path.write_text("kind: [")
    await directories.cluster.apply(change)
    assert not path.exists()


async def test_a_target_file_edit_triggers_a_notification_only_after_the_file_is_closed(
    directories: PlannedDirectories,
) -> None:
    path = await directories.write(ONE)
    directories.owned_keys.clear()
    with path.open("w") as file:
        file.write("kind: [")
        file.flush()
        (directories.source / "marker.yaml").write_text(text_of("10.20.1.1"))
        await directories.until(lambda: CART in directories.local_keys)
        assert directories.written() == [ONE]
    await directories.until(lambda: CART in directories.owned_keys)


async def test_a_deleted_target_directory_is_recreated_and_watched_again(
    directories: PlannedDirectories,
) -> None:
    await directories.write(ONE)
    directories.owned_keys.clear()
    shutil.rmtree(directories.target)
    await directories.until(lambda: CART in directories.owned_keys)
    assert directories.cluster.owned(CART) == ()
    await directories.write(ONE)
    path = await directories.write(ONE, TWO)
    directories.owned_keys.clear()
    await directories.until(directories.target.exists)
    path.unlink()
    await directories.until(lambda: CART in directories.owned_keys)


async def test_existing_target_files_are_loaded_at_startup(directories: PlannedDirectories) -> None:
    await directories.write(ONE)
    later = harness_for(directories.source, directories.target)
    async with later.running():
        await later.cluster.wait_synced()
        assert later.cluster.owned(CART) == directories.cluster.owned(CART)


async def test_temporary_files_of_a_killed_agent_are_removed_at_startup(tmp_path: Path) -> None:
    (tmp_path / "target" / "shop").mkdir(parents=True)
    left = tmp_path / "target" / "shop" / ".crdt-replicator-1234.new"
    mine = tmp_path / "target" / "shop" / ".mine.new"
    for path in (left, mine):
        path.write_text("half")
    harness = harness_for(None, tmp_path / "target")
    async with harness.running():
        await harness.cluster.wait_synced()
        assert not left.exists()
        assert mine.exists()


async def test_foreign_files_in_the_target_are_ignored(directories: PlannedDirectories) -> None:
    others = {
        directories.target / "broken.yaml": "kind: [",
        directories.target / "shop" / "broken.yaml": "kind: [",
        directories.target / "shop" / "theirs.yaml": text_of("10.20.1.1", name="theirs"),
        directories.target / "shop" / "deep" / "x.yaml": text_of("10.20.1.1"),
    }
    for path, text in others.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    for wanted in ([ONE], [TWO], []):
        for change in directories.planned(*wanted):
            await directories.cluster.apply(change)
        assert directories.written() == wanted
    assert {path: path.read_text() for path in others} == others
    assert directories.error() == ""
    assert directories.cluster.services() == frozenset()


@pytest.mark.parametrize("content", [text_of("10.20.1.1"), "kind: [", "", None])
async def test_a_foreign_file_at_a_managed_path_is_not_overwritten_or_deleted(
    directories: PlannedDirectories, content: str | None
) -> None:
    (change,) = directories.planned(ONE)
    metadata = {**change.manifest["metadata"], "name": "cart-aa1"}
    manifest = {**change.manifest, "metadata": metadata}
    path = directories.target / "shop" / "cart-aa1.yaml"
    path.parent.mkdir()
    if content is None:
        os.mkfifo(path)
    else:
        path.write_text(content)
    with pytest.raises(WriteError, match="not managed by the replicator; move") as caught:
        await directories.cluster.apply(SliceChange(ChangeOp.CREATE, manifest))
    assert (caught.value.code, caught.value.retryable) == ("name_taken", True)
    await directories.cluster.apply(SliceChange(ChangeOp.DELETE, manifest))
    assert path.exists()
    assert content is None or path.read_text() == content

    path.unlink()
    await directories.cluster.apply(SliceChange(ChangeOp.CREATE, manifest))
    assert directories.written() == [ONE]


@pytest.mark.parametrize(
    ("namespace", "name"),
    [
        ("shop", "a" * 251),
        ("shop", "../../escape"),
        ("..", "cart"),
        ("shop/../..", "cart"),
        ("shop", ""),
        ("shop", ".hidden"),
        ("shop", "ca\0rt"),
        ("Shop", "\u202ecart"),
    ],
)
async def test_names_that_are_unsafe_as_paths_are_rejected(
    directories: PlannedDirectories, namespace: str, name: str
) -> None:
    metadata = {"namespace": namespace, "name": name}
    manifest = {"kind": "EndpointSlice", "metadata": metadata, "endpoints": []}
    with pytest.raises(WriteError) as caught:
        await directories.cluster.apply(SliceChange(ChangeOp.CREATE, manifest))
    assert (caught.value.code, caught.value.retryable) == ("bad_name", False)
    assert str(caught.value).isascii()
    assert list(directories.target.rglob("*")) == []


async def test_an_unwritable_target_is_a_retryable_error(directories: PlannedDirectories) -> None:
    (change,) = directories.planned(ONE)
    blocking = directories.target / "shop"
    blocking.write_text("a file where a folder should be")
    with pytest.raises(WriteError, match="free up disk space or give the agent") as caught:
        await directories.cluster.apply(change)
    assert (caught.value.code, caught.value.retryable) == ("target_unwritable", True)
    blocking.unlink()
    await directories.write(ONE)


async def test_a_read_only_target_reports_permission_denied(open_folder: Path) -> None:
    target = open_folder / "target"
    (target / "shop").mkdir(parents=True)
    harness = harness_for(None, target)
    with unprivileged():
        if os.access(target, os.W_OK, effective_ids=True):
            target.chmod(0o555)
            (target / "shop").chmod(0o555)
        async with harness.running():
            await harness.cluster.wait_synced()
            (change,) = PlannedDirectories.planned(harness, ONE)  # type: ignore[arg-type]
            with pytest.raises(WriteError, match="Permission denied") as caught:
                await harness.cluster.apply(change)
    assert caught.value.retryable
    assert list((target / "shop").iterdir()) == []


async def test_a_file_that_cannot_be_read_is_not_overwritten(
    directories: PlannedDirectories,
) -> None:
    path = await directories.write(ONE)
    path.unlink()
    path.symlink_to(path.name)
    with pytest.raises(WriteError, match="whether the replicator manages it") as caught:
        await directories.cluster.apply(
            SliceChange(ChangeOp.UPDATE, directories.cluster.owned(CART)[0])
        )
    assert caught.value.retryable
    assert path.is_symlink()


async def test_a_target_that_is_a_file_is_reported_until_it_is_replaced(tmp_path: Path) -> None:
    (tmp_path / "target").write_text("")
    clock = FakeClock()
    harness = harness_for(None, tmp_path / "target", clock)
    async with harness.running():
        await harness.until(lambda: harness.cluster.health().resources[0].error)
        (resource,) = harness.cluster.health().resources
        assert "is not a directory; replace it with one" in str(resource.error)
        assert not resource.synced
        (change,) = PlannedDirectories.planned(harness, ONE)  # type: ignore[arg-type]
        with pytest.raises(WriteError):
            await harness.cluster.apply(change)
        (tmp_path / "target").unlink()
        await harness.until(lambda: clock.advance(1) or harness.cluster.health().synced)
        await harness.cluster.apply(change)
        assert harness.cluster.owned_services() == {CART}


# ---- source and target together ----------------------------------------------------------------


@pytest.mark.parametrize("layout", ["target inside", "source inside", "the same"])
async def test_overlapping_source_and_target_never_export_imported_slices(
    tmp_path: Path, layout: str
) -> None:
    outer = tmp_path / "outer"
    inner = outer / "inner"
    inner.mkdir(parents=True)
    source, target = {
        "target inside": (outer, inner),
        "source inside": (inner, outer),
        "the same": (outer, outer),
    }[layout]
    harness = harness_for(source, target)
    async with harness.running():
        await harness.cluster.wait_synced()
        for change in PlannedDirectories.planned(harness, ONE):  # type: ignore[arg-type]
            await harness.cluster.apply(change)
        (source / "ledger.yaml").write_text(text_of("10.20.1.1", service="ledger"))
        ledger = ServiceKey("shop", "ledger")
        await harness.until(lambda: harness.cluster.local(ledger).endpoints)
        assert harness.cluster.local(CART) == LocalService(CART)
        assert harness.cluster.services() == {ledger}
        assert harness.cluster.owned_services() == {CART}
        assert not [one for one in harness.cluster.health().resources if one.error]


async def test_writes_are_rejected_without_a_target(tmp_path: Path) -> None:
    harness = harness_for(tmp_path, None)
    change = SliceChange(ChangeOp.CREATE, {"metadata": {"namespace": "shop", "name": "x"}})
    with pytest.raises(WriteError, match="no target directory is configured; set target") as caught:
        await harness.cluster.apply(change)
    assert not caught.value.retryable
    assert harness.cluster.owned(CART) == ()
    assert harness.cluster.owned_services() == frozenset()


async def test_a_cluster_without_a_source_has_no_local_services(tmp_path: Path) -> None:
    harness = harness_for(None, tmp_path / "target")
    async with harness.running():
        await harness.cluster.wait_synced()
        assert harness.cluster.services() == frozenset()
        assert harness.cluster.local(CART) == LocalService(CART)
        assert [one.name for one in harness.cluster.health().resources] == ["target"]


def test_a_cluster_needs_a_source_or_a_target() -> None:
    with pytest.raises(ValueError, match="needs a source or a target"):
        harness_for(None, None)


async def test_a_missing_source_is_awaited_and_not_created(tmp_path: Path) -> None:
    clock = FakeClock()
    source = tmp_path / "source"
    harness = harness_for(source, tmp_path / "target", clock)
    async with harness.running():
        await harness.until(lambda: harness.cluster.health().resources[0].error)
        waiting = asyncio.ensure_future(harness.cluster.wait_synced())
        await harness.until(lambda: harness.cluster.health().resources[1].synced)
        assert not harness.cluster.health().synced
        assert not waiting.done()
        assert not source.exists()
        source.mkdir()
        await harness.until(lambda: clock.advance(1) or waiting.done())
        assert harness.cluster.health().synced


async def test_errors_in_the_source_are_counted(directories: PlannedDirectories) -> None:
    (directories.source / "x.yaml").write_text("kind: [")
    await directories.until(lambda: directories.error("source"))
    assert directories.cluster.health().counters == {"source_file_errors": 1}
    assert directories.cluster.health().synced
    (directories.source / "cart.yaml").write_text(text_of("10.20.1.1"))
    await directories.until(lambda: CART in directories.local_keys)
    ages = [resource.last_event_age for resource in directories.cluster.health().resources]
    assert ages[0] is not None
    assert ages[0] >= 0


async def test_service_export_mode_does_not_export_a_bare_slice(tmp_path: Path) -> None:
    (tmp_path / "cart.yaml").write_text(text_of("10.20.1.1"))
    cluster = DirectoryCluster(
        cluster="fjord",
        source=tmp_path,
        target=None,
        export=ExportMode.SERVICE_EXPORT,
        namespaces=NamespaceFilter(exclude=("bank",)),
        clock=SystemClock(),
    )
    keys: list[Any] = []
    task = asyncio.create_task(cluster.run(keys.append, keys.append))
    await asyncio.wait_for(cluster.wait_synced(), 10)
    assert cluster.local(CART).export is None
    assert keys == [CART]
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


def test_repeated_writes_reuse_one_temporary_file_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files, drafts, rename = OwnFiles(tmp_path), [], os.replace
    monkeypatch.setattr(os, "replace", lambda draft, to: drafts.append(draft) or rename(draft, to))
    manifest = {"kind": "EndpointSlice", "metadata": {"namespace": "shop", "name": "cart"}}
    change, ours = SliceChange(ChangeOp.UPDATE, manifest), None
    for _ in range(3):
        ours = files.apply_change(change, files.path_of(change), ours).signature
    assert drafts == drafts[:1] * 3 != []
