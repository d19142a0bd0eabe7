"""``explain`` asks its peers at once, and names those that give no answer."""

from threading import Barrier

import pytest

from replicator.errors import UnreachableError
from replicator.reports.api.client import AgentClient
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.clustersets import cart_in_mesa


@pytest.mark.extended
@in_virtual_time
async def test_peers_that_time_out_are_awaited_together_and_named(
    tmp_path_factory, capsys, monkeypatch
):
    both, explain = Barrier(2, timeout=20), AgentClient.explain

    def time_out_together(client, *subject):
        if client._cluster is None:
            return explain(client, *subject)
        both.wait()
        raise UnreachableError("timed out")

    folder, words = tmp_path_factory.mktemp("e"), ("explain", "shop/web")
    async with cart_in_mesa(folder, capsys, ("fjord", "mesa", "tundra")) as agents:
        await agents.settle()
        assert (await agents.command(*words, "-o", "json")).document["complete"]
        monkeypatch.setattr(AgentClient, "explain", time_out_together)
        assert "mesa, tundra did not answer" in (await agents.command(*words)).out
        document = (await agents.command(*words, "-o", "json")).document
        assert [row["cluster"] for row in document["unchecked"]] == ["mesa", "tundra"]
        assert not document["complete"]
