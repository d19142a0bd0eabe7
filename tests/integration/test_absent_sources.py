"""A source that is absent or unreadable withdraws nothing, and a deletion still does."""

import asyncio
import os
import shutil
from errno import EACCES, ENOTCONN
from itertools import product
from pathlib import Path

import pytest
import yaml

from clusters.folder.source import Folder
from clusters.folder.walk import walk_below
from testbed.virtual.agent_harness import WITH_STANDBY, AgentHarness, manifest
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.modes.history import service_of
from tests.integration.source_accidents import (
    DAMAGES,
    ONE,
    STRAY,
    THREE,
    TWO,
    at_peer,
    becomes,
    doctor,
    happen,
    keep_uid_in_target,
    stays,
    two_slices,
)
from tests.support.slow_cases import slow_after_first, slow_except_every
from tests.support.volumes import Volumes

LONG_AGO = (1e9, 1e9)
RESTARTS = pytest.mark.parametrize(
    "when", slow_except_every(2, ["stopped", "upgraded", "stopped without journal"])
)


@pytest.fixture
async def agents(folder, capsys):
    async with AgentHarness(folder, ("fjord", "mesa"), capsys) as harness:
        yield harness
        await harness.stop()


@pytest.fixture
def source(agents):
    return agents.folder / "fjord/source"


@pytest.fixture
def volumes(folder, monkeypatch):
    return Volumes(folder, monkeypatch)


def team_with_manifest(agents, source):
    agents.export("fjord", ONE)
    (source / "team/prod").mkdir(parents=True)
    (source / "team/prod/pay.yaml").write_text(manifest(TWO, name="pay", service="pay"))


@pytest.mark.parametrize(
    ("is_read_only", "when"),
    slow_except_every(
        2,
        [
            (True, "running"),
            (True, "stopped"),
            (True, "stopped without journal"),
            (False, "running"),
            (False, "stopped"),
            (True, "upgraded"),
            (False, "upgraded"),
        ],
    ),
)
@pytest.mark.parametrize("ending", slow_after_first(["remounted", "accepted"]))
async def test_an_unmounted_source_stays_published_until_it_returns_or_is_accepted(
    agents, source, volumes, is_read_only, when, ending
):
    volumes.mount(source)
    if is_read_only:
        keep_uid_in_target(agents)
    agents.export("fjord", ONE)
    await agents.settle()
    await happen(agents, when, lambda: volumes.unmount(source))
    await stays(agents, ONE)
    status, text = await doctor(agents)
    assert status == 1
    assert "empty.yaml that holds only a comment" in text
    agents.export("mesa", "10.2.0.1")
    await agents.wait_written("fjord", "mesa", "10.2.0.1")
    if ending == "remounted":
        volumes.mount(source)
        await stays(agents, ONE, seconds=10)
        agents.export("fjord", TWO)
        await becomes(agents, TWO)
    else:
        (source / "empty.yaml").write_text("# Empty on purpose.\n")
        await becomes(agents)
    await asyncio.sleep(10)
    assert (await doctor(agents))[0] == 0


@pytest.mark.slow
async def test_a_mount_point_with_another_uid_is_not_an_emptied_source(agents, source, volumes):
    volumes.mount(source)
    agents.export("fjord", ONE)
    await agents.settle()
    volumes.unmount(source)
    (source / ".replicator-uid").write_text("00000000-0000-4000-8000-000000000002")
    await stays(agents, ONE)


@pytest.mark.parametrize(
    ("when", "damage"),
    slow_except_every(
        5,
        [
            case
            for case in product(
                ["running", "stopped", "upgraded", "stopped without journal"], DAMAGES
            )
            if case != ("stopped without journal", "truncated")
        ],
    ),
)
async def test_a_damaged_slice_stays_published_until_its_file_is_deleted(
    agents, source, when, damage
):
    two_slices(source)
    await agents.settle()
    await happen(agents, when, lambda: DAMAGES[damage](source / "two.yaml"))
    await stays(agents, ONE, TWO)
    status, text = await doctor(agents)
    assert (status, "two.yaml" in text) == (1, True)
    assert ("publishes no changes" in text) == (when == "stopped without journal")
    (source / "two.yaml").unlink()
    await becomes(agents, ONE)
    await asyncio.sleep(5)
    assert (await doctor(agents))[0] == 0


async def test_valid_files_stay_in_effect_beside_one_that_was_invalid_at_the_start(agents, source):
    two_slices(source)
    await agents.settle()
    await happen(agents, "stopped", lambda: DAMAGES["invalid"](source / "two.yaml"))
    await asyncio.sleep(5)
    agents.export("fjord", THREE, name="one")
    await becomes(agents, TWO, THREE)
    (source / "one.yaml").unlink()
    (source / "cart.yaml").unlink()
    await becomes(agents, TWO)
    await happen(agents, "stopped", lambda: None)
    await stays(agents, TWO)


async def test_an_export_can_be_ended_while_its_slice_is_invalid(agents, source):
    agents.overrides["fjord"] = {"source": {"export": "annotated"}}
    two_slices(source)
    (source / "cart.yaml").write_text(yaml.safe_dump(service_of("cart", {"global": "true"})))
    await agents.settle()
    await happen(agents, "stopped", lambda: DAMAGES["invalid"](source / "two.yaml"))
    await stays(agents, ONE, TWO)
    (source / "cart.yaml").write_text(yaml.safe_dump(service_of("cart", {})))
    await becomes(agents)


@pytest.mark.slow
async def test_an_outdated_journal_does_not_stand_in_for_an_invalid_file(agents, source):
    state = agents.folder / "fjord/state"
    two_slices(source)
    await agents.settle()
    await happen(agents, "stopped", lambda: shutil.copytree(state, agents.folder / "backup"))
    agents.export("fjord", THREE, name="two")
    await becomes(agents, ONE, THREE)
    await agents.stop("fjord")
    shutil.rmtree(state)
    (agents.folder / "backup").rename(state)
    DAMAGES["invalid"](source / "two.yaml")
    agents.export("fjord", "10.1.0.9", name="three")
    await agents.start("fjord")
    await stays(agents, ONE, THREE)


@pytest.mark.slow
@pytest.mark.parametrize("when", ["running", "stopped", "upgraded"])
async def test_an_unmounted_subdirectory_stays_published_until_it_is_removed(
    agents, source, volumes, when
):
    agents.export("fjord", ONE)
    volumes.mount(source / "team")
    (source / "team/pay.yaml").write_text(manifest(TWO, name="pay", service="pay"))
    await agents.settle()
    await happen(agents, when, lambda: volumes.unmount(source / "team"))
    await stays(agents, ONE, TWO)
    assert "seems not to be mounted" in (await doctor(agents))[1]
    (source / "team").rmdir()
    await becomes(agents, ONE)


@RESTARTS
@pytest.mark.parametrize(("name", "published"), [("lost+found", [ONE]), ("team", [ONE, TWO])])
async def test_an_unreadable_subdirectory_keeps_addresses_unless_it_is_lost_and_found(
    agents, source, monkeypatch, when, name, published
):
    scandir = os.scandir

    def scan_as_plain_user(path):
        if path == source / name:
            raise PermissionError(EACCES, os.strerror(EACCES))
        return scandir(path)

    (source / name).mkdir()
    (source / name / "two.yaml").write_text(manifest(TWO, name="two"))
    agents.export("fjord", ONE, TWO)
    await agents.settle()
    monkeypatch.setattr(os, "scandir", scan_as_plain_user)
    await happen(agents, when, lambda: agents.export("fjord", ONE))
    await becomes(agents, *published)
    await stays(agents, *published)
    assert (name in (await doctor(agents))[1]) == (TWO in published)


@pytest.mark.parametrize(
    ("is_read_only", "when"),
    slow_after_first([(True, "running"), (False, "running"), (False, "stopped")]),
)
@pytest.mark.parametrize("deleted", ["cart.yaml", "team/cart.yaml", "team"])
async def test_deleting_the_last_file_empties_the_cluster(
    agents, source, is_read_only, when, deleted
):
    if is_read_only:
        keep_uid_in_target(agents)
    path = source / ("team/cart.yaml" if deleted == "team" else deleted)
    path.parent.mkdir(exist_ok=True)
    path.write_text(manifest(ONE))
    await agents.settle()
    assert at_peer(agents) == [ONE]

    def delete():
        path.unlink()
        if deleted == "team":
            path.parent.rmdir()
        now_ns = agents.clocks["fjord"].wall_ns()  # The file system's clock is not virtual.
        os.utime(path.parent if path.parent.exists() else source, ns=(now_ns, now_ns))

    await happen(agents, when, delete)
    await becomes(agents)
    await happen(agents, "stopped", lambda: None)
    await agents.settle()
    assert (await doctor(agents))[0] == 0


async def test_a_config_map_volume_can_lose_its_last_key(agents, source):
    keep_uid_in_target(agents)
    for version in ("..1", "..2"):
        (source / version).mkdir()
    (source / "..1/cart.yaml").write_text(manifest(ONE))
    (source / "..data").symlink_to("..1")
    (source / "cart.yaml").symlink_to("..data/cart.yaml")
    await agents.settle()
    (source / "..data").unlink()
    await stays(agents, ONE, seconds=10)
    (source / "..data").symlink_to("..2")
    (source / "cart.yaml").unlink()
    await becomes(agents)
    assert (await doctor(agents))[0] == 0


@pytest.mark.parametrize("is_alone", [False, True])
async def test_a_first_start_publishes_at_once_beside_an_invalid_file(agents, source, is_alone):
    agents.export("fjord", ONE)
    (source / "kustomization.yaml").write_text("resources: []\n")
    if is_alone:
        agents.overrides["fjord"] = {"peers": []}
    else:
        await agents.start("mesa")
    await agents.start("fjord")
    await agents.until(lambda: agents["fjord"].views.health.ready()[0], 2)


async def test_a_first_start_on_an_empty_directory_reports_nothing(agents):
    await agents.settle()
    assert (await doctor(agents))[0] == 0


async def test_restoring_the_uid_file_and_restarting_ends_the_refusal(agents, source):
    await agents.settle()
    path = source / ".replicator-uid"
    uid = path.read_text()
    agents.export("fjord", ONE)
    await becomes(agents, ONE)
    await happen(agents, "stopped", path.unlink)
    agents.export("fjord", TWO)
    await stays(agents, ONE, seconds=10)
    assert "restore .replicator-uid in it and restart its agent" in (await doctor(agents))[1]
    path.write_text(uid)
    await happen(agents, "stopped", lambda: None)
    await agents.until(lambda: at_peer(agents) == [TWO], 120)


@RESTARTS
async def test_an_address_can_be_removed_at_a_restart_beside_a_stray_file(agents, source, when):
    (source / "kustomization.yaml").write_text(STRAY)
    agents.export("fjord", ONE, TWO)
    await agents.settle()
    await happen(agents, when, lambda: agents.export("fjord", ONE))
    await becomes(agents, ONE)
    assert "kustomization.yaml" in (await doctor(agents))[1]


@in_virtual_time
async def test_a_new_leader_publishes_beside_a_stray_file(folder):
    async with AgentHarness(folder, WITH_STANDBY) as agents:
        (folder / "fjord/source/kustomization.yaml").write_text(STRAY)
        agents.export("fjord", ONE)
        leader, _ = await agents.start_with_standby()
        await agents.stop(leader)
        agents.export("fjord", TWO)
        assert await agents.wait_written("mesa", "fjord", TWO) < 15


@pytest.mark.slow
async def test_a_service_whose_file_was_overwritten_by_a_stray_one_stays_published(agents, source):
    agents.export("fjord", ONE, name="one")
    await agents.settle()
    await happen(agents, "stopped", lambda: (source / "one.yaml").write_text('{"error": 401}'))
    await stays(agents, ONE)
    (source / "one.yaml").unlink()
    await becomes(agents)


@pytest.mark.slow
@RESTARTS
async def test_a_stray_file_keeps_no_address_of_a_deleted_invalid_file(agents, source, when):
    (source / "kustomization.yaml").write_text(STRAY)
    two_slices(source)
    await agents.settle()
    await happen(agents, when, lambda: DAMAGES["invalid"](source / "two.yaml"))
    await stays(agents, ONE, TWO)
    (source / "two.yaml").unlink()
    await becomes(agents, ONE)


@pytest.mark.parametrize("damage", slow_after_first(["invalid", "dangling", "mistyped"]))
async def test_without_a_journal_an_edit_waits_for_a_damaged_file(agents, source, damage):
    two_slices(source)
    await agents.settle()
    await happen(agents, "stopped without journal", lambda: DAMAGES[damage](source / "two.yaml"))
    await stays(agents, ONE, TWO, seconds=15)
    agents.export("fjord", THREE, name="one")
    await stays(agents, ONE, TWO)
    assert f"cannot read '{source}/two.yaml' and its journal" in (await doctor(agents))[1]
    agents.export("fjord", TWO, name="two")
    await becomes(agents, TWO, THREE)
    assert "publishes no changes" not in (await doctor(agents))[1]


@pytest.mark.slow
@pytest.mark.parametrize("has_stray", [False, True])
async def test_loading_a_remounted_source_is_not_an_edit(
    agents, source, volumes, monkeypatch, has_stray
):
    volumes.mount(source)
    load = Folder._load

    async def load_slowly(folder, path, file):
        await asyncio.sleep(30 if path == source / "two.yaml" else 0)
        return await load(folder, path, file)

    keep_uid_in_target(agents)
    two_slices(source)
    if has_stray:
        (source / "kustomization.yaml").write_text(STRAY)
    await agents.settle()
    await happen(agents, "stopped without journal", lambda: volumes.unmount(source))
    await stays(agents, ONE, TWO, seconds=15)
    monkeypatch.setattr(Folder, "_load", load_slowly)
    volumes.mount(source)
    await stays(agents, ONE, TWO)


async def test_a_first_start_publishes_at_once_beside_a_damaged_file(agents, source):
    agents.overrides["fjord"] = {"peers": []}
    (source / "cart.yaml").write_text("kind: [")
    await agents.start("fjord")
    await agents.until(lambda: agents["fjord"].views.health.ready()[0], 2)


async def test_an_empty_subdirectory_keeps_no_excluded_namespace(agents, source):
    (source / "team").mkdir()
    agents.export("fjord", ONE)
    await agents.settle()
    await agents.configure("fjord", source={"namespaces": {"exclude": ["shop"]}})
    await agents.start("fjord")
    await becomes(agents)


async def test_an_empty_subdirectory_hides_no_edit_that_has_an_old_date(agents, source):
    def copy_with_dates():
        (source / "cart.yaml").write_text(manifest(ONE))
        for path in (source, *source.iterdir()):
            os.utime(path, LONG_AGO)

    agents.clocks["fjord"].began_ns -= 60 * 10**9  # The file system's clock is not virtual.
    (source / "team").mkdir()
    (source / "cart.yaml").write_text(manifest(ONE, TWO))
    await agents.settle()
    await happen(agents, "stopped", copy_with_dates)
    await becomes(agents, ONE)


@pytest.mark.parametrize(
    ("rollback", "added"),
    [
        ("relinked", "two.yaml"),
        ("relinked", "team/two.yaml"),
        ("renamed parent", "two.yaml"),
        ("renamed parent", "team/two.yaml"),
        ("synced", "two.yaml"),
        ("synced", "team/two.yaml"),
    ],
)
async def test_an_empty_subdirectory_hides_no_rollback_to_an_older_tree(
    agents, source, rollback, added
):
    old = agents.folder / "v1/source"
    new = agents.folder / "v2/source"
    for tree in (old, new):
        (tree / "team").mkdir(parents=True)
        (tree / ".replicator-uid").write_text("00000000-0000-4000-8000-000000000001")
        (tree / "one.yaml").write_text(manifest(ONE, name="one"))
    (new / added).write_text(manifest(TWO, name="two"))
    source.rmdir()
    source.symlink_to(new)

    def roll_back():
        if rollback == "relinked":
            source.unlink()
            source.symlink_to(old)
        elif rollback == "renamed parent":
            new.parent.rename(agents.folder / "rejected")
            old.parent.rename(new.parent)
        else:  # As rsync --archive --delete does.
            (new / added).unlink()
        for directory in (source, source / "team"):
            os.utime(directory, LONG_AGO)

    await agents.settle()
    assert at_peer(agents) == [ONE, TWO]
    await happen(agents, "stopped", roll_back)
    await becomes(agents, ONE)
    assert "not mounted" not in (await doctor(agents))[1]


@pytest.mark.slow
async def test_a_subdirectory_that_failed_before_its_unmount_stays_published(
    agents, source, volumes, monkeypatch
):
    stat = Path.stat

    def stat_on_dead_mount(path, **options):
        if path == source / "team":
            raise OSError(ENOTCONN, os.strerror(ENOTCONN))
        return stat(path, **options)

    volumes.mount(source / "team")
    team_with_manifest(agents, source)
    await agents.settle()
    with monkeypatch.context() as patch:
        patch.setattr(Path, "stat", stat_on_dead_mount)
        await stays(agents, ONE, TWO)
        await agents.stop("fjord")
    volumes.unmount(source / "team")
    await agents.start_stopped()
    await stays(agents, ONE, TWO)


@pytest.mark.slow
async def test_touching_the_mount_point_of_a_subdirectory_withdraws_nothing(
    agents, source, volumes
):
    volumes.mount(source / "team")
    team_with_manifest(agents, source)
    await agents.settle()
    await happen(agents, "stopped", lambda: volumes.unmount(source / "team"))
    await stays(agents, ONE, TWO, seconds=10)
    now_ns = agents.clocks["fjord"].wall_ns()
    os.utime(source / "team", ns=(now_ns, now_ns))
    await stays(agents, ONE, TWO)


@pytest.mark.slow
async def test_removing_the_mount_point_of_an_unmounted_source_withdraws_nothing(
    agents, source, volumes
):
    volumes.mount(source)
    keep_uid_in_target(agents)
    agents.export("fjord", ONE)
    await agents.settle()
    await happen(agents, "stopped", lambda: volumes.unmount(source))
    await stays(agents, ONE, seconds=10)
    source.rmdir()
    await stays(agents, ONE)
    volumes.mount(source)
    agents.export("fjord", TWO)
    await becomes(agents, TWO)


@RESTARTS
async def test_an_empty_config_map_volume_is_not_unmounted(agents, source, when):
    def delete_last_key():
        (source / "cart.yaml").unlink()
        shutil.rmtree(source / "..1")
        (source / "..2").mkdir()
        (source / "..data").unlink()
        (source / "..data").symlink_to("..2")

    keep_uid_in_target(agents)
    (source / "..1").mkdir()
    (source / "..1/cart.yaml").write_text(manifest(ONE))
    (source / "..data").symlink_to("..1")
    (source / "cart.yaml").symlink_to("..data/cart.yaml")
    await agents.settle()
    await happen(agents, when, delete_last_key)
    await becomes(agents)
    await agents.settle()
    assert (await doctor(agents))[0] == 0


@pytest.mark.parametrize("when", ["running", "stopped"])
@pytest.mark.parametrize("other_file", [None, "README.md"])
async def test_a_recreated_subdirectory_is_withdrawn(agents, source, when, other_file):
    def recreate():
        (source / "team").rename(source / ".team")  # So that the inode is not reused.
        (source / "team").mkdir()
        if other_file:
            (source / "team" / other_file).touch()

    team_with_manifest(agents, source)
    await agents.settle()
    await happen(agents, when, recreate)
    await becomes(agents, ONE)


async def test_a_subdirectory_that_is_replaced_by_a_link_is_withdrawn(agents, source):
    team_with_manifest(agents, source)
    await agents.settle()
    (source / "team").rename(agents.folder / "team")
    (source / "team").symlink_to(agents.folder / "team")
    await becomes(agents, ONE)
    assert "is not read" in (await doctor(agents))[1]


@pytest.mark.slow
@pytest.mark.parametrize("is_read_only", [False, True])
@pytest.mark.parametrize("ending", ["generated", "moved into place", "accepted"])
async def test_a_source_that_a_reboot_has_cleared_stays_published_until_it_is_filled(
    agents, source, volumes, is_read_only, ending
):
    def reboot():
        for path in source.iterdir():
            path.unlink()

    if ending == "generated":
        volumes.mount(source)
    if is_read_only:
        keep_uid_in_target(agents)
    agents.export("fjord", ONE)
    await agents.settle()
    await happen(agents, "stopped", reboot)
    await stays(agents, ONE, seconds=30)
    await happen(agents, "stopped", lambda: None)
    await stays(agents, ONE, seconds=30)
    if ending == "generated":
        agents.export("fjord", ONE, TWO)
    elif ending == "moved into place":
        source.with_name("new").mkdir()
        (source.with_name("new") / "cart.yaml").write_text(manifest(ONE, TWO))
        source.with_name("new").replace(source)
    else:
        (source / "empty.yaml").write_text("# Empty on purpose.\n")
    await becomes(agents, *(() if ending == "accepted" else (ONE, TWO)))
    await asyncio.sleep(10)
    assert (await doctor(agents))[0] == 0


@pytest.mark.parametrize("is_mount_point", [False, True])
async def test_deleting_the_last_manifest_with_the_uid_file_withdraws_it(
    agents, source, volumes, is_mount_point
):
    def sync_with_an_empty_directory():
        for path in source.iterdir():
            path.unlink()

    if is_mount_point:
        volumes.mount(source)
    agents.export("fjord", ONE)
    await agents.settle()
    sync_with_an_empty_directory()
    await becomes(agents)
    await happen(agents, "stopped", lambda: None)
    agents.export("fjord", TWO)
    await becomes(agents, TWO)


@pytest.mark.slow
@pytest.mark.parametrize("when", ["running", "stopped"])
async def test_a_source_below_an_unmounted_volume_stays_published(agents, source, volumes, when):
    volume = agents.folder / "a volume"
    (volume / "source").mkdir(parents=True)
    volumes.mount(volume)
    (volume / "source").mkdir()
    source.rmdir()
    source.symlink_to(volume / "source")
    agents.export("fjord", ONE)
    await agents.settle()
    await happen(agents, when, lambda: volumes.unmount(volume))
    await stays(agents, ONE)


async def test_a_container_that_gets_the_bare_mount_point_withdraws_nothing(
    agents, source, volumes
):
    def start_before_the_host_mounts():
        volumes.unmount(source)
        volumes.mount(source, subtree="/mnt/manifests")

    volumes.mount(source)
    agents.export("fjord", ONE)
    await agents.settle()
    await happen(agents, "stopped", start_before_the_host_mounts)
    await stays(agents, ONE)


async def test_an_unmount_during_a_scan_withdraws_nothing(agents, source, volumes, monkeypatch):
    def walk_and_unmount(top):
        walk = walk_below(top)
        if source / "team/prod/pay.yaml" in walk.found:
            volumes.unmount(source / "team")
        return walk

    volumes.mount(source / "team")
    team_with_manifest(agents, source)
    await agents.settle()
    monkeypatch.setattr("clusters.folder.source.walk_below", walk_and_unmount)
    await stays(agents, ONE, TWO)
    assert "seems not to be mounted" in (await doctor(agents))[1]
