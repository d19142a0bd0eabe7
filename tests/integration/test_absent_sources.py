"""A source that is absent or unreadable withdraws nothing, and a deletion still does."""

import asyncio
import os
import shutil
import time
from errno import EACCES, ENOTCONN
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from clusters.folder.source import Folder
from testbed.virtual.agent_harness import WITH_STANDBY, AgentHarness, manifest
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.modes.history import service_of

ONE, TWO, THREE = "10.1.0.1", "10.1.0.2", "10.1.0.3"
LONG_AGO = (1e9, 1e9)
WHEN = pytest.mark.parametrize("when", ["running", "stopped", "stopped without journal"])
RESTARTS = pytest.mark.parametrize("when", ["stopped", "stopped without journal"])
STRAY = "resources: []\n"


@pytest.fixture
async def agents(folder, capsys):
    async with AgentHarness(folder, ("fjord", "mesa"), capsys) as harness:
        yield harness
        await harness.stop()


@pytest.fixture
def source(agents):
    return agents.folder / "fjord/source"


def at_peer(agents):
    """Return fjord's addresses in mesa's files."""
    return sorted(agents.written("mesa").get("fjord", []))


async def stays(agents, *addresses, seconds=45):
    """Assert that the peer has these addresses throughout, beyond its guard against removals."""
    for _ in range(seconds * 10):
        assert at_peer(agents) == list(addresses)
        await asyncio.sleep(0.1)


async def becomes(agents, *addresses):
    await agents.until(lambda: at_peer(agents) == list(addresses))


async def doctor(agents):
    result = await agents.command("doctor", "-o", "wide")
    return result.status, " ".join(result.out.split())


async def happen(agents, when, accident):
    if when != "running":
        await agents.stop("fjord")
    if when == "stopped without journal":
        shutil.rmtree(agents.folder / "fjord/state")
    accident()
    await agents.start_stopped()


def keep_uid_in_target(agents):
    """Store the UID where the agent of a read-only source does."""
    target = agents.folder / "fjord/target"
    target.mkdir()
    (target / ".replicator-uid").write_text("00000000-0000-4000-8000-000000000001")


def unmount(directory):
    directory.rename(directory.with_name(".volume"))
    directory.mkdir()
    os.utime(directory, LONG_AGO)


def predate_file_operations(agents):
    """Advance fjord's clock, because a real unmount sets no ctime and its imitation does."""
    agents.clocks["fjord"].began_ns += 600 * 10**9


def team_with_manifest(agents, source):
    agents.export("fjord", ONE)
    (source / "team/prod").mkdir(parents=True)
    (source / "team/prod/pay.yaml").write_text(manifest(TWO, name="pay", service="pay"))


def remount(directory):
    directory.with_name(".volume").replace(directory)


def two_slices(source):
    (source / "cart.yaml").write_text(yaml.safe_dump(service_of("cart", {})))
    (source / "one.yaml").write_text(manifest(ONE, name="one"))
    (source / "two.yaml").write_text(manifest(TWO, name="two"))


def dangle(path):
    path.with_name(".link").symlink_to("..data/missing.yaml")
    path.with_name(".link").replace(path)


DAMAGES = {
    "invalid": lambda path: path.write_text("kind: ["),
    "truncated": lambda path: path.write_text(""),
    "dangling": dangle,
    "mistyped": lambda path: path.write_text(path.read_text().replace(TWO, "10.1.0.2222")),
}


@pytest.mark.parametrize(
    ("is_read_only", "when"),
    [
        (True, "running"),
        (True, "stopped"),
        (True, "stopped without journal"),
        (False, "running"),
        (False, "stopped"),
    ],
)
@pytest.mark.parametrize("ending", ["remounted", "accepted"])
async def test_an_unmounted_source_stays_published_until_it_returns_or_is_accepted(
    agents, source, is_read_only, when, ending
):
    if is_read_only:
        keep_uid_in_target(agents)
    agents.export("fjord", ONE)
    await agents.settle()
    await happen(agents, when, lambda: unmount(source))
    await stays(agents, ONE)
    status, text = await doctor(agents)
    assert status == 1
    assert "empty.yaml that holds only a comment" in text
    agents.export("mesa", "10.2.0.1")
    await agents.wait_written("fjord", "mesa", "10.2.0.1")
    if ending == "remounted":
        remount(source)
        await stays(agents, ONE, seconds=10)
        agents.export("fjord", TWO)
        await becomes(agents, TWO)
    else:
        (source / "empty.yaml").write_text("# Empty on purpose.\n")
        await becomes(agents)
    await asyncio.sleep(10)
    assert (await doctor(agents))[0] == 0


async def test_a_mount_point_with_another_uid_is_not_an_emptied_source(agents, source):
    agents.export("fjord", ONE)
    await agents.settle()
    unmount(source)
    (source / ".replicator-uid").write_text("00000000-0000-4000-8000-000000000002")
    await stays(agents, ONE)


@WHEN
@pytest.mark.parametrize("damage", DAMAGES)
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


@pytest.mark.parametrize("when", ["running", "stopped"])
async def test_an_unmounted_subdirectory_stays_published_until_it_is_removed(agents, source, when):
    predate_file_operations(agents)
    agents.export("fjord", ONE)
    (source / "team").mkdir()
    (source / "team/pay.yaml").write_text(manifest(TWO, name="pay", service="pay"))
    await agents.settle()

    def accident():
        unmount(source / "team")
        os.utime(source, LONG_AGO)  # A real unmount modifies no directory.

    await happen(agents, when, accident)
    await stays(agents, ONE, TWO)
    assert "remove it if it is empty on purpose" in (await doctor(agents))[1]
    (source / "team").rmdir()
    await becomes(agents, ONE)


@pytest.mark.parametrize("other_file", ["README.md", ".gitkeep"])
@pytest.mark.parametrize(("started_ago", "published"), [(600, [ONE]), (-600, [ONE, TWO])])
async def test_a_replacement_with_other_files_is_unmounted_only_if_it_predates_the_start(
    agents, source, other_file, started_ago, published
):
    agents.clocks["fjord"].began_ns -= started_ago * 10**9  # The file system's clock is real.
    team_with_manifest(agents, source)
    await agents.settle()
    unmount(source / "team")
    (source / "team" / other_file).touch()
    await becomes(agents, *published)
    await stays(agents, *published)
    await happen(agents, "stopped", lambda: None)
    await stays(agents, *published)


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
    agents.export("fjord", ONE, TWO)
    await agents.settle()
    monkeypatch.setattr(os, "scandir", scan_as_plain_user)
    await happen(agents, when, lambda: agents.export("fjord", ONE))
    await becomes(agents, *published)
    await stays(agents, *published)
    assert (name in (await doctor(agents))[1]) == (TWO in published)


async def test_a_subdirectory_that_is_replaced_by_a_link_stays_published(agents, source):
    (source / "team").mkdir()
    (source / "team/cart.yaml").write_text(manifest(ONE))
    await agents.settle()
    (source / "team").rename(agents.folder / "team")
    (source / "team").symlink_to(agents.folder / "team")
    await stays(agents, ONE)
    (source / "team").unlink()
    await becomes(agents)


@pytest.mark.parametrize(
    ("is_read_only", "when"), [(True, "running"), (False, "running"), (False, "stopped")]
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


async def test_a_service_whose_file_was_overwritten_by_a_stray_one_stays_published(agents, source):
    agents.export("fjord", ONE, name="one")
    await agents.settle()
    await happen(agents, "stopped", lambda: (source / "one.yaml").write_text('{"error": 401}'))
    await stays(agents, ONE)
    (source / "one.yaml").unlink()
    await becomes(agents)


@RESTARTS
async def test_a_stray_file_keeps_no_address_of_a_deleted_invalid_file(agents, source, when):
    (source / "kustomization.yaml").write_text(STRAY)
    two_slices(source)
    await agents.settle()
    await happen(agents, when, lambda: DAMAGES["invalid"](source / "two.yaml"))
    await stays(agents, ONE, TWO)
    (source / "two.yaml").unlink()
    await becomes(agents, ONE)


@pytest.mark.parametrize("damage", DAMAGES)
async def test_an_edit_is_published_beside_a_damaged_file_without_a_journal(agents, source, damage):
    two_slices(source)
    await agents.settle()
    await happen(agents, "stopped without journal", lambda: DAMAGES[damage](source / "two.yaml"))
    await stays(agents, ONE, TWO, seconds=15)
    agents.export("fjord", THREE, name="one")
    await becomes(agents, THREE)
    assert "publishes no changes" not in (await doctor(agents))[1]


@pytest.mark.parametrize("has_stray", [False, True])
async def test_loading_a_remounted_source_is_not_an_edit(agents, source, monkeypatch, has_stray):
    load = Folder._load

    async def load_slowly(folder, path, file):
        await asyncio.sleep(30 if path == source / "two.yaml" else 0)
        return await load(folder, path, file)

    keep_uid_in_target(agents)
    two_slices(source)
    if has_stray:
        (source / "kustomization.yaml").write_text(STRAY)
    await agents.settle()
    await happen(agents, "stopped without journal", lambda: unmount(source))
    await stays(agents, ONE, TWO, seconds=15)
    monkeypatch.setattr(Folder, "_load", load_slowly)
    remount(source)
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


@pytest.mark.parametrize(("age_seconds", "published"), [(60, [ONE, TWO]), (-60, [ONE])])
async def test_a_replaced_subdirectory_is_unmounted_only_if_it_predates_the_restart(
    agents, source, age_seconds, published
):
    def replace_and_edit():
        now_ns = agents.clocks["fjord"].wall_ns()  # The file system's clock is not virtual.
        created_ns = now_ns - age_seconds * 10**9
        unmount(source / "team")
        os.utime(source / "team", ns=(created_ns, created_ns))
        os.utime(source, ns=(now_ns + 10**9, now_ns + 10**9))

    predate_file_operations(agents)
    team_with_manifest(agents, source)
    await agents.settle()
    await happen(agents, "stopped", replace_and_edit)
    await becomes(agents, *published)
    await stays(agents, *published)
    await happen(agents, "stopped", lambda: None)
    await stays(agents, *published)


async def test_an_unpacked_subdirectory_with_an_old_date_is_not_unmounted(
    agents, source, monkeypatch
):
    def unpack():
        time.sleep(0.05)  # The file system's clock advances in ticks.
        unmount(source / "team")

    monkeypatch.setattr(agents.clocks["fjord"], "wall_ns", time.time_ns)
    team_with_manifest(agents, source)
    await agents.settle()
    await happen(agents, "stopped", unpack)
    await becomes(agents, ONE)


async def test_a_subdirectory_of_another_volume_is_not_unmounted(agents, source, monkeypatch):
    def swap_volume():
        unmount(source / "team")
        monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_fsid=12345))

    predate_file_operations(agents)
    team_with_manifest(agents, source)
    await agents.settle()
    await happen(agents, "stopped", swap_volume)
    await becomes(agents, ONE)


@pytest.mark.parametrize(("release", "published"), [("1.13.0", [ONE]), ("1.14.0", [ONE, TWO])])
async def test_recorded_subdirectories_count_only_after_a_release_that_updates_them(
    agents, source, monkeypatch, release, published
):
    predate_file_operations(agents)
    team_with_manifest(agents, source)
    with monkeypatch.context() as patch:
        patch.setattr("replicator.agent.local_cluster.__version__", release)
        await agents.settle()
    await happen(agents, "stopped", lambda: unmount(source / "team"))
    await becomes(agents, *published)
    await happen(agents, "stopped", lambda: None)
    await stays(agents, *published)
    assert ("not mounted" in (await doctor(agents))[1]) == (TWO in published)


async def test_a_subdirectory_that_failed_before_its_unmount_stays_published(
    agents, source, monkeypatch
):
    stat = Path.stat

    def stat_on_dead_mount(path, **options):
        if path == source / "team":
            raise OSError(ENOTCONN, os.strerror(ENOTCONN))
        return stat(path, **options)

    predate_file_operations(agents)
    team_with_manifest(agents, source)
    await agents.settle()
    with monkeypatch.context() as patch:
        patch.setattr(Path, "stat", stat_on_dead_mount)
        await stays(agents, ONE, TWO)
        await agents.stop("fjord")
    unmount(source / "team")
    await agents.start_stopped()
    await stays(agents, ONE, TWO)


async def test_touching_the_mount_point_of_a_subdirectory_withdraws_nothing(agents, source):
    predate_file_operations(agents)
    team_with_manifest(agents, source)
    await agents.settle()
    await happen(agents, "stopped", lambda: unmount(source / "team"))
    await stays(agents, ONE, TWO, seconds=10)
    now_ns = agents.clocks["fjord"].wall_ns()
    os.utime(source / "team", ns=(now_ns, now_ns))
    await stays(agents, ONE, TWO)


async def test_removing_the_mount_point_of_an_unmounted_source_withdraws_nothing(agents, source):
    keep_uid_in_target(agents)
    agents.export("fjord", ONE)
    await agents.settle()
    await happen(agents, "stopped", lambda: unmount(source))
    await stays(agents, ONE, seconds=10)
    source.rmdir()
    await stays(agents, ONE)
    remount(source)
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
