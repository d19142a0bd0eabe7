"""Real agents start on a disk that is slow but works, and obey SIGTERM while they wait."""

import asyncio
import contextlib
import os
import shutil

import pytest
import yaml

from testbed.agent_programs import change_config
from testbed.waiting import eventually
from tests.clusters.kubernetes.kubeconfigs import kubeconfig, write
from tests.support.hangs import hanging_file

from .directory_agents import Clusters
from .hangs import terminate
from .xds_testbed import isolated

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(300, func_only=True)]
SLOW_SECONDS = 10


def use_kubernetes(clusters):
    """Let east stand by for an API server that is down, and return its kubeconfig."""
    path = clusters.directory / "kubeconfig"
    write(path, kubeconfig({"token": "a"}, server="https://127.0.0.1:6443"))
    source = {"kind": "kubernetes", "kubeconfig": str(path)}
    change_config(clusters.configs["east"], {"source": source, "lease": {"enabled": True}})
    return path


def use_xds(clusters):
    """Let east serve xDS with TLS, and return the file of that certificate."""
    config = clusters.configs["east"]
    peer_tls = yaml.safe_load(config.read_text())["tls"]
    path = shutil.copy(config.parent / peer_tls["certificate"], config.parent / "xds.crt")
    tls = {"certificate": str(path), "key": peer_tls["key"]}
    change_config(config, {"xds": {"listen": "127.0.0.1:18000", "tls": tls}})
    return path


@contextlib.asynccontextmanager
async def start_stalled_on(clusters, path):
    """Launch east, and enter the block once it is waiting for ``path``."""

    def open_writer():
        with contextlib.suppress(OSError):  # The pipe has no reader yet.
            return os.open(path, os.O_WRONLY | os.O_NONBLOCK)

    with contextlib.ExitStack() as writers, hanging_file(path):
        clusters.launch("east")
        writers.callback(os.close, await eventually(open_writer, seconds=100))
        yield


async def assert_starts_after_slow_read(clusters, path):
    async with start_stalled_on(clusters, path):
        await asyncio.sleep(SLOW_SECONDS)
    await clusters.agents["east"].wait_ready()


@isolated
async def test_an_agent_waits_for_a_slow_kubeconfig(tmp_path):
    async with Clusters(tmp_path, host="127.0.0.1") as clusters:
        await assert_starts_after_slow_read(clusters, use_kubernetes(clusters))


@isolated
async def test_an_agent_without_an_election_waits_for_a_slow_xds_certificate(tmp_path):
    async with Clusters(tmp_path, host="127.0.0.1") as clusters:
        await assert_starts_after_slow_read(clusters, use_xds(clusters))


@isolated
async def test_a_standby_waits_for_a_slow_xds_certificate(tmp_path):
    async with Clusters(tmp_path, host="127.0.0.1") as clusters:
        use_kubernetes(clusters)
        await assert_starts_after_slow_read(clusters, use_xds(clusters))


@isolated
async def test_sigterm_ends_a_standby_whose_xds_certificate_hangs(tmp_path):
    async with Clusters(tmp_path, host="127.0.0.1") as clusters:
        use_kubernetes(clusters)
        async with start_stalled_on(clusters, use_xds(clusters)):
            await terminate(clusters.agents["east"])
