"""Envoy's panic mode finds no forbidden address in xDS, REST EDS or the file of ``export``."""

import asyncio
import json

import aiohttp
import pytest
import yaml

from testbed.agent_programs import COMMAND
from testbed.envoy import envoy as install_envoy
from testbed.waiting import eventually

from .xds_pods import Pods
from .xds_testbed import EAST, EXAMPLES, WEST, XdsTestbed, isolated, output

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
STREAMING, POLLING, FROM_FILE = PORTS = 10000, 10001, 10002


@pytest.fixture
def envoy():
    return install_envoy()


def file_bootstrap(directory):
    text = (EXAMPLES / "envoy-rest.yaml").read_text().replace(str(POLLING), str(FROM_FILE))
    bootstrap = yaml.safe_load(text)
    source = {"path_config_source": {"path": str(directory / "cart.json")}}
    bootstrap["static_resources"]["clusters"][1]["eds_cluster_config"]["eds_config"] = source
    path = directory / "envoy-file.yaml"
    path.write_text(yaml.safe_dump(bootstrap))
    return path


async def export(directory):
    text = await output(*COMMAND, "export", "envoy", "shop/cart/http", f"--agent=127.0.0.1:{EAST}")
    (directory / "cart.new").write_text(text)
    (directory / "cart.new").rename(directory / "cart.json")
    return json.loads(text)


async def answers():
    """Return the clusters and error statuses that answer each Envoy's requests."""
    answered = {port: set() for port in PORTS}
    async with aiohttp.ClientSession() as session:
        for port in PORTS * 40:
            async with session.get(f"http://127.0.0.1:{port}/") as response:
                answered[port].add(await response.text() if response.ok else response.status)
    return answered


async def forbid_west_and_count(directory, envoy, forbid):
    async with XdsTestbed(directory) as env:
        pods = Pods(env)
        pods.declare(affinity="local")
        await pods.run(east=0, west=3)
        target = {"mode": "mcs", "path": "target", "fallback": "auto"}
        await asyncio.gather(env.agent("east", EAST, target=target), env.agent("west", WEST))
        await eventually(lambda: list((directory / "east/target").rglob("*.yaml")))
        await export(directory)
        await env.start_envoy(envoy, EXAMPLES / "envoy-ads.yaml", STREAMING)
        await env.start_envoy(envoy, EXAMPLES / "envoy-rest.yaml", POLLING)
        await env.start_envoy(envoy, file_bootstrap(directory), FROM_FILE)
        await eventually(answers, lambda seen: seen == {port: {"west"} for port in PORTS})
        await forbid(env, pods)
        await eventually(lambda: export(directory), lambda file: "west" not in str(file))
        await eventually(answers, lambda seen: seen == {port: {503} for port in PORTS})


@isolated
async def test_no_envoy_reaches_the_only_cluster_once_it_is_drained_with_last(tmp_path, envoy):
    await forbid_west_and_count(
        tmp_path, envoy, lambda env, _: env.decide(EAST, "drain", "west", "--last")
    )


@isolated
async def test_no_envoy_reaches_the_only_cluster_once_the_failover_list_omits_it(tmp_path, envoy):
    async def omit_west(_, pods):
        manifest_path = tmp_path / "east/source/service.yaml"
        manifest = yaml.safe_load(manifest_path.read_text())
        manifest["metadata"]["annotations"]["replicator.dev/failover"] = "east"
        pods._write("east", "service", manifest)

    await forbid_west_and_count(tmp_path, envoy, omit_west)
