"""Real agents on real mounts: a source that is unmounted, and a state volume that is full."""

import contextlib
import os
import shutil

import pytest

from testbed.virtual.agent_harness import manifest
from testbed.waiting import eventually

from .directory_agents import EAST, Clusters
from .hangs import reported
from .xds_testbed import isolated, output

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(300, func_only=True)]


@isolated
async def test_an_unmounted_read_only_source_stays_published_until_it_is_accepted(tmp_path):
    async with Clusters(tmp_path, host="127.0.0.1") as clusters:
        source = tmp_path / "east/source"
        (tmp_path / "east/target").mkdir(exist_ok=True)
        await output("mount", "-t", "tmpfs", "volume", source)
        (source / "cart.yaml").write_text(manifest("10.1.0.1"))
        await output("mount", "-o", "remount,ro", source)
        await clusters.start("west", "east")
        await eventually(lambda: clusters.imported("west") == {"10.1.0.1"})
        await output("umount", "--lazy", source)
        for address in ("10.2.0.1", "10.2.0.2"):
            status, _ = await reported(EAST, "doctor", "empty.yaml that holds only a comment")
            await clusters.replicate("west", "east", address)
            assert (status, clusters.imported("west")) == (1, {"10.1.0.1"})
            await clusters.agents["east"].stop()
            await clusters.start("east")
        (source / "empty.yaml").write_text("# Empty on purpose.\n")
        await eventually(lambda: not clusters.imported("west"), seconds=60)


@isolated
async def test_an_unmounted_subdirectory_with_a_recent_stray_file_stays_published(tmp_path):
    async with Clusters(tmp_path, host="127.0.0.1") as clusters:
        await clusters.start_linked()
        team = tmp_path / "east/source/team"
        team.mkdir()
        (team / ".gitkeep").touch()
        await output("mount", "-t", "tmpfs", "volume", team)
        (team / "pay.yaml").write_text(manifest("10.1.0.9", name="pay", service="pay"))
        await eventually(lambda: "10.1.0.9" in clusters.imported("west"))
        await output("umount", "--lazy", team)
        status, _ = await reported(EAST, "doctor", f"{team} has no manifests")
        (team / ".lock").touch()
        clusters.export("east", "10.1.0.2")
        await eventually(lambda: "10.1.0.2" in clusters.imported("west"))
        assert (status, clusters.imported("west")) == (1, {"10.1.0.2", "10.1.0.9"})
        shutil.rmtree(team)
        await eventually(lambda: clusters.imported("west") == {"10.1.0.2"}, seconds=60)


@isolated
async def test_an_agent_that_exits_on_a_full_disk_starts_once_space_is_freed(tmp_path):
    async with Clusters(tmp_path, host="127.0.0.1") as clusters:
        state = tmp_path / "east/state"
        state.mkdir(exist_ok=True)
        await output("mount", "-t", "tmpfs", "-o", "size=4m", "volume", state)
        await clusters.start_linked()
        await clusters.agents["east"].stop()
        with contextlib.suppress(OSError):
            (state / "ballast").write_bytes(os.urandom(4 << 20))
        clusters.launch("east", log=tmp_path / "full.log")
        await eventually(lambda: not clusters.agents["east"].running)
        text = " ".join((tmp_path / "full.log").read_text().split())
        assert "free space on the state directory's volume, and start the agent if" in text, text
        (state / "ballast").unlink()
        await clusters.start("east")
        await clusters.replicate("east", "west", "10.1.0.2")
