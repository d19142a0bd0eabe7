"""``explain``, ``doctor``, ``lag`` and ``diff`` against complete agents."""

import contextlib
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from replicator.errors import InputError, RefusedError
from replicator.reports.diagnosis.findings import assess
from testbed.virtual.agent_harness import WITH_STANDBY, AgentHarness
from testbed.virtual.virtual_loop import in_virtual_time
from tests.integration.agent_pair import run_cli

NAMES = ("fjord-a", "mesa-a")


@contextlib.asynccontextmanager
async def replicated(folder: Path, *addresses: str) -> AsyncIterator[AgentHarness]:
    """Yield two clusters after mesa has written fjord's ``addresses``."""
    async with AgentHarness(folder, WITH_STANDBY) as agents:
        await agents.start_all(*NAMES)
        agents.export("fjord", *addresses)
        await agents.wait_written("mesa", "fjord", *addresses)
        yield agents


async def explained(agents: AgentHarness, name: str, address: str | None) -> dict[str, Any]:
    """Return an agent's explanation of shop/cart."""
    answer: dict[str, Any] = await agents.query(name, "explain", "shop", "cart", address)
    return answer


@in_virtual_time
async def test_explain_traces_an_endpoint_from_its_origin_to_its_slice(
    tmp_path: Path,
) -> None:
    async with replicated(tmp_path, "10.20.1.4", "10.20.1.5") as agents:
        document = await explained(agents, "mesa-a", "10.20.1.4")
        (one,) = document["endpoints"]
        text = " ".join(one["told"])
        assert one["committed_in"] == {"fjord": True}
        assert [place["ready"] for place in one["written"]] == [True]
        assert "10.20.1.4 belongs to fjord; last reported: ready." in text
        assert "Updates from fjord arrive directly; this one was committed here at" in text
        assert "Here it is written as ready in EndpointSlice shop/" in text
        assert (one["why"], document["notes"]) == (None, [])


@pytest.mark.slow
@in_virtual_time
async def test_explain_names_the_cluster_that_removed_an_address(tmp_path: Path) -> None:
    async with replicated(tmp_path, "10.20.1.4", "10.20.1.5") as agents:
        agents.export("fjord", "10.20.1.4")
        await agents.wait_written("mesa", "fjord", "10.20.1.4")
        await agents.clock.sleep(600)  # long enough for the tombstone to be collected
        document = await explained(agents, "mesa-a", "10.20.1.5")
        assert document["endpoints"] == []
        assert document["notes"][0].startswith("fjord removed 10.20.1.5 of shop/cart at ")


@in_virtual_time
async def test_explain_names_the_exporter_of_a_service_without_endpoints(tmp_path: Path) -> None:
    async with replicated(tmp_path, "10.20.1.4") as agents:
        agents.export("fjord")
        await agents.wait_written("mesa", "fjord")
        document = await explained(agents, "mesa-a", None)
        assert document["notes"] == ["shop/cart is exported by fjord but has no endpoints"]


@in_virtual_time
async def test_explain_truncates_a_large_service_with_a_note(tmp_path: Path) -> None:
    async with replicated(tmp_path, *(f"10.20.1.{number}" for number in range(100, 250))) as agents:
        whole = await agents.query("mesa-a", "explain", "shop", "cart", None)
        assert len(whole["endpoints"]) == 100
        text = "showing 100 of the 150 endpoints of fjord; name an address to see another"
        assert whole["notes"] == [text]
        one = await agents.query("mesa-a", "explain", "shop", "cart", "10.20.1.249")
        assert [len(each["written"]) for each in one["endpoints"]] == [1]


@in_virtual_time
async def test_explain_reports_endpoints_omitted_by_the_port_set_limit(
    tmp_path: Path,
) -> None:
    async with replicated(tmp_path, "10.20.1.4") as agents:
        source = tmp_path / "fjord" / "source"
        (slice_,) = yaml.safe_load_all((source / "cart-aa1.yaml").read_text())
        slices = []
        for number in range(1, 102):
            ports = [{"name": "http", "port": 9000 + number, "protocol": "TCP"}]
            endpoints = [{"addresses": [f"10.20.2.{number}"]}]
            metadata = slice_["metadata"] | {"name": f"cart-{number}"}
            slices.append({**slice_, "metadata": metadata, "ports": ports, "endpoints": endpoints})
        (source / "more.yaml").write_text(yaml.safe_dump_all(slices))
        await agents.until(lambda: len(agents.written("mesa").get("fjord", [])) == 100)
        (last,) = (await explained(agents, "mesa-a", "10.20.2.101"))["endpoints"]
        assert last["written"] == []
        assert "fjord exceeds 20000 endpoints or 100 port sets" in last["why"]


@in_virtual_time
async def test_explain_groups_endpoints_that_have_the_same_state(
    tmp_path: Path,
) -> None:
    addresses = [f"10.20.1.{number}" for number in range(100, 145)]
    async with replicated(tmp_path, *addresses) as agents:
        (alike,) = (await explained(agents, "mesa-a", None))["told"]
        assert alike.startswith("fjord: 45 ready there, written here as ready in EndpointSlice ")
        assert "10.20.1." not in alike
        (ours,) = (await explained(agents, "fjord-a", None))["told"]
        reason = "local clients reach it through the Service itself"
        assert ours == f"fjord: 45 ready there, not written here: {reason}."


@in_virtual_time
async def test_queries_other_than_config_can_be_relayed_to_a_known_cluster(tmp_path: Path) -> None:
    async with replicated(tmp_path, "10.20.1.4") as agents:
        here = await agents.query("mesa-a", "explain", "shop", "cart", None)
        there = await agents.query("fjord-a", "explain", "shop", "cart", None, at="mesa")
        assert here["cluster"] == there["cluster"] == "mesa"
        assert [one["written"] for one in here["endpoints"]] == [
            one["written"] for one in there["endpoints"]
        ]
        with pytest.raises(RefusedError, match="not available to other clusters"):
            await agents.query("fjord-a", "config", at="mesa")
        with pytest.raises(InputError, match=r"no cluster mesa-a is known; did you mean mesa\?"):
            await agents.query("fjord-a", "status", at="mesa-a")


@in_virtual_time
async def test_services_at_another_cluster_lists_what_its_agent_knows(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async with replicated(tmp_path, "10.20.1.4") as agents:
        done = await run_cli(agents, capsys, "services", "--at", "mesa", "-o", "json")
        assert (done.status, done.err) == (0, "")
        (row,) = json.loads(done.out)["items"]
        assert (row["service"], [one["cluster"] for one in row["clusters"]]) == ("cart", ["fjord"])


@in_virtual_time
async def test_doctor_reports_findings_of_remote_and_unreachable_agents(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async with AgentHarness(tmp_path, WITH_STANDBY) as agents:
        await agents.start_all(*NAMES)
        agents.export("mesa", "10.40.1.4")
        await agents.wait_written("fjord", "mesa", "10.40.1.4")
        healthy = await run_cli(agents, capsys, "doctor")
        assert healthy.status == 0
        assert healthy.out.endswith("Replication is healthy in fjord, mesa.\n")
        for name in ("broken.yaml", "worse.yaml"):
            (tmp_path / "mesa" / "source" / name).write_text("kind: Service\n  bad: [\n")
        await agents.until(lambda: len(assess(agents["mesa-a"].views.status())) > 1)
        unhealthy = await run_cli(agents, capsys, "doctor", "-o", "json")
        row, other = json.loads(unhealthy.out)["items"]
        assert (unhealthy.status, row["cluster"]) == (1, "mesa")
        assert "broken.yaml:2: invalid YAML" in row["message"]
        assert "worse.yaml:2: invalid YAML" in other["message"]
        await agents.kill("mesa-a")
        lost = await run_cli(agents, capsys, "doctor")
        assert lost.status == 1
        assert "there is no link to mesa\n    check `replicator peers`" in lost.out
        await agents.until(lambda: assess(agents["fjord-a"].views.status()))
        known = await run_cli(agents, capsys, "doctor")
        assert known.status == 1
        assert "fjord: peer mesa: not reachable for" in known.out
        assert "no answer" not in known.out


@in_virtual_time
async def test_lag_has_a_row_for_each_ordered_pair(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async with replicated(tmp_path, "10.20.1.4") as agents:
        rows = json.loads((await run_cli(agents, capsys, "lag", "-o", "json")).out)["items"]
        assert [(row["from"], row["to"]) for row in rows] == [("fjord", "mesa"), ("mesa", "fjord")]
        assert rows[0]["count"] >= 1
        await agents.clock.sleep(120)
        recent = json.loads(
            (await run_cli(agents, capsys, "lag", "--since", "1", "-o", "json")).out
        )
        assert [row["count"] for row in recent["items"]] == [0, 0]


@in_virtual_time
async def test_diff_lists_the_changes_that_one_side_lacks(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async with replicated(tmp_path, "10.20.1.4") as agents:
        same = await run_cli(agents, capsys, "diff", "fjord", "mesa")
        assert (same.status, same.out) == (0, "fjord and mesa have the same state.\n")
        before = tmp_path / "before.json"
        await run_cli(agents, capsys, "snapshot", "export", "--file", str(before))
        agents.export("fjord", "10.20.1.5")
        await agents.wait_written("mesa", "fjord", "10.20.1.5")
        changed = await run_cli(agents, capsys, "diff", str(before), "mesa", "-o", "json")
        rows = [(row["op"], row["address"]) for row in json.loads(changed.out)["items"]]
        assert sorted(rows) == [("add", "10.20.1.5"), ("remove", "10.20.1.4")]
        assert {row["behind"] for row in json.loads(changed.out)["items"]} == {str(before)}
