"""Real agents on directories, while a disk or the name servers hang."""

import asyncio
import os
import re
import shutil
import tempfile
from pathlib import Path

import pytest
import yaml

from testbed.agent_programs import change_config
from testbed.virtual.agent_harness import manifest
from testbed.waiting import eventually

from .directory_agents import EAST, WEST, Clusters
from .hangs import (
    BACKLOG_OVERFLOW,
    name_servers,
    needs_fuse,
    replicator,
    reported,
    running_lookups,
    waits_for_disk,
)
from .xds_testbed import get, isolated

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(600, func_only=True)]
ENDLESS_LOOKUPS = "timeout:30 attempts:5"


@isolated
async def test_a_silent_first_name_server_only_delays_a_link(tmp_path):
    async with Clusters(tmp_path) as clusters:
        first, _ = await name_servers(clusters, tmp_path, 2)
        first.silent = True
        await clusters.start_linked()
        assert (await replicator(EAST, "doctor"))[0] == 0


@isolated
async def test_silent_dns_delays_no_change_between_linked_clusters_and_no_exit(tmp_path):
    dark = [f"dark{number}" for number in range((os.cpu_count() or 1) + 4)][:32]
    async with Clusters(tmp_path, *dark) as clusters:
        [server] = await name_servers(clusters, tmp_path, 1, ENDLESS_LOOKUPS)
        await clusters.start_linked()
        server.silent = True
        east = clusters.agents["east"]
        hanging = min(len(dark), 7)  # An agent dials at least eight peers.
        await eventually(lambda: running_lookups(east) >= hanging)
        await clusters.replicate("west", "east", "10.2.0.2")
        await clusters.replicate("east", "west", "10.1.0.2")
        assert (await replicator(EAST, "snapshot", "export"))[0] == 0
        assert running_lookups(east) <= len(dark)
        await clusters.assert_clean_exit()


@isolated
async def test_sigterm_ends_an_agent_that_waits_for_the_name_of_its_listener(tmp_path):
    async with Clusters(tmp_path) as clusters:
        [server] = await name_servers(clusters, tmp_path, 1, ENDLESS_LOOKUPS)
        change_config(clusters.configs["west"], {"listen": "west.test:7444"})
        await clusters.start_linked()
        await clusters.agents["east"].stop()
        server.silent = True
        change_config(clusters.configs["east"], {"listen": "east.test:7443"})
        clusters.launch("east")
        await eventually(lambda: running_lookups(clusters.agents["east"]))
        await clusters.assert_clean_exit()


@isolated
async def test_status_and_doctor_blame_dns_while_a_lookup_hangs(tmp_path):
    async with Clusters(tmp_path) as clusters:
        [server] = await name_servers(clusters, tmp_path, 1, "timeout:5 attempts:5")
        await clusters.start_linked()
        await clusters.agents["east"].stop()
        server.silent = True
        await clusters.start("east")
        for command in ("status", "doctor"):
            status, text = await reported(EAST, command, "DNS lookup of west.test")
            assert (status, "/etc/resolv.conf" in text) == (1, True), text
            assert not re.search("firewall|replicator drain", text), text
        assert running_lookups(clusters.agents["east"]) <= 1
        server.silent = False
        await clusters.replicate("west", "east", "10.2.0.2")


@needs_fuse
@pytest.mark.kernel
@isolated
async def test_imports_go_on_while_the_state_disk_hangs_and_the_journal_catches_up(tmp_path):
    async with Clusters(tmp_path, host="127.0.0.1") as clusters:
        disk = await clusters.disk("state")
        await clusters.start_linked()
        disk.hang()
        for number in range(BACKLOG_OVERFLOW):
            last = f"10.3.{number // 200}.{number % 200 + 1}"
            await clusters.replicate("west", "east", last)
        for command in ("status", "doctor"):
            status, text = await reported(EAST, command, f"{disk.path} has not responded")
            assert status == 1, text

        clusters.export("east", "10.1.0.2")
        await reported(WEST, "status", "cannot publish")
        assert clusters.imported("west") == {"10.1.0.1"}
        disk.recover()
        await eventually(lambda: clusters.imported("west") == {"10.1.0.2"})
        await eventually(lambda: replicator(EAST, "status"), lambda result: result[0] == 0)

        _, before = await get(EAST, "/v1/status")
        await clusters.agents["east"].kill()
        await clusters.agents["west"].kill()
        shutil.rmtree(tmp_path / "east/target")
        await clusters.start("east")
        await eventually(lambda: clusters.imported("east") == {last})
        assert "stored_origin_unusable" not in clusters.agents["east"].log.read_text()
        _, after = await get(EAST, "/v1/status")
        assert after["clusters"][1]["head"]["root"] == before["clusters"][1]["head"]["root"]


@needs_fuse
@pytest.mark.kernel
@isolated
async def test_sigterm_ends_an_agent_whose_state_and_log_and_socket_hang(tmp_path):
    async with Clusters(tmp_path, host="127.0.0.1") as clusters:
        disk = await clusters.disk("state")
        short = Path(clusters.enter_context(tempfile.TemporaryDirectory(dir="/tmp"))) / "state"
        short.symlink_to(disk.path)  # A socket's path has a limit of about 100 bytes.
        change_config(clusters.configs["east"], {"operator": f"unix:{short}/operator.sock"})
        await clusters.start("west")
        clusters.launch("east", log=disk.path / "agent.out")
        await clusters.replicate("west", "east", "10.2.0.1")
        disk.hang()
        await clusters.agents["west"].restart()  # East logs that.
        await clusters.replicate("west", "east", "10.2.0.2")
        await clusters.assert_clean_exit(disk)
        change_config(clusters.configs["east"], {"operator": f"127.0.0.1:{EAST}"})
        await clusters.start("east")
        await clusters.replicate("east", "west", "10.1.0.2")


@needs_fuse
@pytest.mark.kernel
@isolated
async def test_a_state_disk_that_responds_after_sigterm_gets_the_final_writes(tmp_path):
    async with Clusters(tmp_path, host="127.0.0.1") as clusters:
        disk = await clusters.disk("state")
        await clusters.start_linked()
        disk.hang()
        for address in ("10.2.0.2", "10.2.0.3"):
            await clusters.replicate("west", "east", address)
            await eventually(lambda: waits_for_disk(clusters.agents["east"]))
        asyncio.get_running_loop().call_later(3, disk.recover)
        assert await clusters.agents["east"].stop() == 0
        assert list(disk.backing.glob("*-wal")) == []
        await clusters.agents["west"].kill()
        shutil.rmtree(tmp_path / "east/target")
        await clusters.start("east")
        await eventually(lambda: clusters.imported("east") == {"10.2.0.3"})


@needs_fuse
@pytest.mark.kernel
@isolated
async def test_a_hanging_source_stops_only_exports(tmp_path):
    async with Clusters(tmp_path, host="127.0.0.1") as clusters:
        disk = await clusters.disk("source")
        await clusters.start_linked()
        disk.hang()
        status, _ = await reported(EAST, "status", f"{disk.path} has not responded")
        assert status == 1
        await clusters.replicate("west", "east", "10.2.0.2")
        assert clusters.imported("west") == {"10.1.0.1"}
        disk.recover()
        await clusters.replicate("east", "west", "10.1.0.2")
        disk.hang()
        await eventually(lambda: waits_for_disk(clusters.agents["east"]))
        await clusters.assert_clean_exit(disk)


@needs_fuse
@pytest.mark.kernel
@isolated
async def test_a_hanging_target_stops_only_its_files(tmp_path):
    async with Clusters(tmp_path, host="127.0.0.1") as clusters:
        disk = await clusters.disk("target")
        await clusters.start_linked()
        disk.hang()
        for number in range(40):
            service = manifest("10.2.0.1", name=f"s{number}-a", service=f"s{number}")
            (tmp_path / f"west/source/s{number}.yaml").write_text(service)
        clusters.export("west", "10.2.0.2")
        status, _ = await reported(EAST, "doctor", f"{disk.path} has not responded")
        assert status == 1
        await clusters.replicate("east", "west", "10.1.0.2")
        disk.recover()
        await eventually(lambda: clusters.imported("east") == {"10.2.0.1", "10.2.0.2"})
        disk.hang()
        clusters.export("west", "10.2.0.3")
        await reported(EAST, "status", f"{disk.path} has not responded")
        await clusters.assert_clean_exit(disk)


@needs_fuse
@pytest.mark.kernel
@isolated
async def test_hanging_certificates_stop_neither_replication_nor_a_revocation(tmp_path):
    async with Clusters(tmp_path, host="127.0.0.1") as clusters:
        disk = await clusters.disk("pki")
        tls = yaml.safe_load(clusters.configs["east"].read_text())["tls"]
        for setting in ("certificate", "key", "trust_bundle"):
            tls[setting] = shutil.copy(tmp_path / "east" / tls[setting], disk.path)
        change_config(clusters.configs["east"], {"tls": tls})
        await clusters.start_linked()
        disk.hang()
        status, _ = await reported(EAST, "status", "certificates are not reloaded")
        assert status == 1
        await clusters.replicate("west", "east", "10.2.0.2")
        change_config(clusters.configs["east"], {"tls": tls | {"refused": ["west"]}})
        await eventually(lambda: "keys_refused" in clusters.agents["east"].log.read_text())
        await clusters.assert_clean_exit(disk)


@isolated
async def test_a_hanging_configuration_stops_only_its_reload(tmp_path):
    async with Clusters(tmp_path, host="127.0.0.1") as clusters:
        await clusters.start_linked()
        os.mkfifo(tmp_path / "pipe")
        (tmp_path / "pipe").replace(clusters.configs["east"])
        status, _ = await reported(EAST, "status", "agent.yaml has not responded")
        assert status == 1
        await clusters.replicate("west", "east", "10.2.0.2")
        await clusters.assert_clean_exit()


@needs_fuse
@pytest.mark.kernel
@isolated
async def test_sigterm_ends_an_agent_that_starts_on_a_hanging_disk(tmp_path):
    async with Clusters(tmp_path, host="127.0.0.1") as clusters:
        for name in ("state", "source", "target"):
            disk = await clusters.disk(name)
            disk.hang()
            clusters.launch("east")
            await eventually(lambda: waits_for_disk(clusters.agents["east"]))
            await clusters.assert_clean_exit(disk)
