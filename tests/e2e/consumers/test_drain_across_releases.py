"""An upgrade from 1.13 and a rollback to it, while a cluster is drained with --last."""

import asyncio
import shutil
from contextlib import aclosing

import pytest
import yaml

from testbed.agent_programs import ROOT, agent_of
from testbed.kube.api import Api
from testbed.objects import NAMESPACE, SERVICE_LABEL, SLICES, readiness
from tests.compat.record import extract
from tests.compat.releases import COMMITS

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.asyncio(loop_scope="session")]
READY, UNREADY = "10.43.0.1", "10.43.0.2"


async def test_a_rollback_and_an_upgrade_without_peers_turn_no_drained_endpoint_on(
    fjord, mesa, name, tmp_path
):
    former = extract(COMMITS["1.13"], tmp_path / "former")
    settings = yaml.safe_load(fjord.config.read_text())
    only = f"--service={NAMESPACE}/{name}"
    await fjord.deploy(name)
    await mesa.deploy(name, READY, UNREADY)
    await mesa.set_pod(f"{name}-1", UNREADY, ready=False)
    await fjord.routes(name, READY, off=[UNREADY])
    await fjord.decide("drain", "mesa", only, "--last", "--wait", exits=1)
    await fjord.routes(name)
    await mesa.agent.stop()
    await fjord.agent.stop()
    turned_on = set()

    async def watch():
        query = {"labelSelector": f"{SERVICE_LABEL}={name}"}
        async with aclosing(fjord.api.states(SLICES, query)) as states:
            async for slices in states:
                turned_on.update(address for address, on in readiness(slices).items() if on)

    async with asyncio.TaskGroup() as tasks, Api(f"http://{settings['health']}") as probe:
        watching = tasks.create_task(watch())
        for checkout, listed in ((former, [READY, UNREADY]), (ROOT, [])):
            shutil.rmtree(fjord.config.parent / settings["state"])
            agent = agent_of("fjord", fjord.config, probe, checkout)
            await agent.start()
            try:
                await fjord.routes(name, off=listed)
            finally:
                await agent.stop()
        watching.cancel()
    assert turned_on == set()
    await fjord.agent.start()
    await fjord.decide("undrain", "mesa", only)
    await fjord.routes(name, READY, off=[UNREADY])
