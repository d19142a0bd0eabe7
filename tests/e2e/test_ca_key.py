"""Whoever has the CA's key can join as a cluster, but finds no way to an API server there."""

import asyncio
import json
from pathlib import Path

import pytest
import yaml

from replicator.reports.api.queries import QUERIES
from testbed.waiting import eventually

from .xds_testbed import EAST, WEST, XdsTestbed, east_on_kubernetes, get, isolated

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
OF_CART = "?namespace=shop&service=cart"


def token_of(kubeconfig):
    return yaml.safe_load(Path(kubeconfig).read_text())["users"][0]["user"]["token"]


async def ask(path):
    """Query west's agent, and repeat while it or east's agent cannot answer yet."""
    return await eventually(lambda: get(WEST, path), lambda answer: answer[0] < 500)


@pytest.mark.covers("PM39")
@isolated
async def test_a_member_gets_neither_the_token_nor_the_objects_of_another_clusters_api_server(
    tmp_path, programs
):
    async with XdsTestbed(tmp_path) as env:
        settings = await east_on_kubernetes(env, programs)
        token = token_of(settings["source"]["kubeconfig"])
        await asyncio.gather(env.agent("east", EAST, **settings), env.agent("west", WEST))
        await eventually(lambda: get(WEST, "/v1/endpoints"), lambda got: "10.1.0.1" in str(got))

        paths = [f"/v1/{at}{name}" for at in ("", "at/east/") for name in QUERIES]
        answers = {
            path + query: await ask(path + query) for path in paths for query in ("", OF_CART)
        }
        assert answers["/v1/at/east/status"][0] == answers["/v1/snapshot"][0] == 200
        assert [path for path, answer in answers.items() if token in json.dumps(answer)] == []
        stored = (path for path in (tmp_path / "west").rglob("*") if path.is_file())
        assert [path for path in stored if token.encode() in path.read_bytes()] == []
        for path in ("config", "version", "api%2Fv1%2Fnamespaces%2Fshop%2Fsecrets"):
            assert (await ask(f"/v1/at/east/{path}"))[0] >= 400
