"""A leader keeps its Lease and fails over while a disk or the name servers hang."""

import os
import re
from pathlib import Path

import aiohttp
import pytest
import yaml

from testbed.virtual.agent_harness import manifest
from testbed.waiting import eventually

from .hangs import (
    BACKLOG_OVERFLOW,
    Disk,
    name_servers,
    needs_fuse,
    replicator,
    reported,
    running_lookups,
    terminate,
)
from .leader_testbed import FIRST, SECOND, LeaderTestbed
from .xds_testbed import get, isolated

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]


async def probe_statuses(port):
    """Return the HTTP statuses that the kubelet's liveness and readiness probes get."""
    statuses = []
    for path in ("healthz", "readyz"):
        async with aiohttp.request("GET", f"http://127.0.0.1:{port + 1}/{path}") as response:
            statuses.append(response.status)
    return statuses


async def assert_fails_over_as_leader(east, holder):
    await east.black_hole_west()
    await east.measure(failover=east.avoids_west)
    assert await east.holder() == holder
    assert await probe_statuses(FIRST) == [200, 200]


async def assert_sigterm_releases_the_lease(east, port):
    """The other agent is killed first, so that nobody else can change the Lease."""
    await east.agents[SECOND if port == FIRST else FIRST].kill()
    await terminate(east.agents[port])
    assert not await east.holder()


def name_the_api_server(path, host):
    kubeconfig = yaml.safe_load(path.read_text())
    cluster = kubeconfig["clusters"][0]["cluster"]
    cluster["server"] = cluster["server"].replace("127.0.0.1", host)
    cluster["tls-server-name"] = "localhost"
    path.write_text(yaml.safe_dump(kubeconfig))


async def change_west(east, number):
    """Make one change in west, and wait until east has committed it."""

    async def committed():
        _, status = await get(FIRST, "/v1/status")
        return status["clusters"][1]["changes_committed"]

    before = await committed()
    path = east.directory / "west/source/filler.yaml"
    service = manifest("10.2.0.1", name="filler", service="filler")
    path.with_suffix(".tmp").write_text(service.replace("8080", str(9000 + number)))
    path.with_suffix(".tmp").replace(path)
    await eventually(committed, lambda count: count > before, seconds=30)


@needs_fuse
@pytest.mark.kernel
@isolated
async def test_a_leader_fails_over_while_its_state_disk_hangs(tmp_path, programs):
    async with LeaderTestbed(tmp_path) as east:
        await east.begin(programs)
        disk = await Disk().mount(east, tmp_path / f"east/state-{FIRST}")
        await east.start_pair()
        east.callback(disk.recover)  # A killed agent may need its disk to end.
        await eventually(east.uses_west)
        holder = await east.holder()
        disk.hang()
        for number in range(BACKLOG_OVERFLOW):
            await change_west(east, number)
        status, _ = await reported(FIRST, "status", f"{disk.path} has not responded")
        assert status == 1
        await assert_fails_over_as_leader(east, holder)
        operator = f"--operator={tmp_path / 'operator'}"
        status, text = await replicator(FIRST, "weight", "west", "50", operator)
        assert (bool(status), f"{disk.path} has not responded" in text) == (True, True), text
        await assert_sigterm_releases_the_lease(east, FIRST)


@needs_fuse
@pytest.mark.kernel
@isolated
async def test_a_new_leader_whose_state_disk_hangs_makes_way_for_another(tmp_path, programs):
    async with LeaderTestbed(tmp_path) as east:
        await east.begin(programs)
        disk = await Disk().mount(east, tmp_path / f"east/state-{SECOND}")
        await east.start_pair()
        east.callback(disk.recover)
        disk.hang()
        await east.agents[FIRST].stop()
        await eventually(lambda: "lease_acquired" in east.agents[SECOND].log.read_text())
        await east.start(FIRST)
        await eventually(east.knows_west)
        assert f"{disk.path} has not responded" in east.agents[SECOND].log.read_text()


@isolated
async def test_agents_lead_fail_over_and_take_over_while_dns_is_silent(tmp_path, programs):
    async with LeaderTestbed(tmp_path) as east:
        await east.begin(programs)
        [server] = await name_servers(east, tmp_path, 1)
        name_the_api_server(Path(east.kubeconfig), "api.test")
        await east.start_pair(peers=[{"cluster": "west", "url": "https://west.test:7444"}])
        await eventually(east.uses_west)
        holder = await east.holder()
        server.silent = True
        leader = east.agents[FIRST]
        await eventually(lambda: re.search("name_servers_silent|cut_off", leader.log.read_text()))
        await assert_fails_over_as_leader(east, holder)
        assert "leader_cut_off" not in leader.log.read_text()
        assert running_lookups(leader) <= len(["api.test", "west.test"])

        await terminate(leader)
        await east.measure_takeover(holder, east.avoids_west)
        await assert_sigterm_releases_the_lease(east, SECOND)


@isolated
async def test_a_leader_fails_over_while_its_kubeconfig_hangs(tmp_path, programs):
    async with LeaderTestbed(tmp_path) as east:
        await east.begin(programs)
        await east.start_pair()
        await eventually(east.uses_west)
        holder = await east.holder()
        os.mkfifo(tmp_path / "pipe")
        (tmp_path / "pipe").replace(east.kubeconfig)
        await eventually(lambda: "api_credentials_hang" in east.agents[FIRST].log.read_text())
        await assert_fails_over_as_leader(east, holder)
        await assert_sigterm_releases_the_lease(east, FIRST)
