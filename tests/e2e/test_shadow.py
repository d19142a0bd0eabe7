"""Shadow-mode agents beside the writing agents of another clusterset."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml

from replicator.address import parse_address
from replicator.reports.api.client import AgentClient
from testbed.agent_programs import Agents
from testbed.agents import EXPECT_SECONDS
from testbed.objects import SLICES, endpoint
from testbed.waiting import eventually

from .multicluster import RBAC, MulticlusterMesh

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.timeout(600, func_only=True),
]
ACCOUNT = ("replicator-system", "replicator-shadow")


class ShadowClient:
    """Queries a shadow agent about one service."""

    def __init__(self, config: Path, name: str) -> None:
        settings = yaml.safe_load(config.read_text("utf-8"))
        self._client = AgentClient(parse_address(settings["operator"]))
        self._name = name

    def differences(self) -> list[tuple[str, str]]:
        """Return the side and address of each difference."""
        rows = self._client.items("shadow")
        return [(row["side"], row["address"]) for row in rows if row["service"] == self._name]

    def would_write(self) -> bool:
        """Return whether the shadow would write a ready endpoint."""
        told = self._client.explain("shop", self._name, None)["endpoints"]
        return any("would be written as ready" in line for one in told for line in one["told"])

    async def until(self, condition: Callable[[], Any]) -> None:
        """Poll until the condition holds."""
        await eventually(lambda: asyncio.to_thread(condition), seconds=EXPECT_SECONDS)


@pytest.mark.slow
async def test_shadow_mode_reports_only_real_differences_and_writes_nothing(
    mcs: MulticlusterMesh, run_folder: Path, name: str
) -> None:
    planes = {cluster: mcs.planes[cluster] for cluster in ("east", "west")}
    kubeconfigs = {}
    for cluster, plane in planes.items():
        await plane.create_from(RBAC.with_name("rbac-shadow.yaml"))
        kubeconfigs[cluster] = await plane.service_account_kubeconfig(*ACCOUNT)
    marks = {cluster: await plane.mark() for cluster, plane in planes.items()}
    folder = run_folder / "agents-shadow"

    async with Agents(kubeconfigs, folder, export=mcs.export, target={"mode": "shadow"}):
        await mcs.offer("west", name, {"10.4.77.1": True, "10.4.77.2": True})
        imported = await mcs.expect_import("east", name, {"west"})
        shadow = ShadowClient(folder / "east" / "agent.yaml", name)
        await shadow.until(lambda: shadow.would_write() and not shadow.differences())

        await mcs.agents["east"].kill()  # or it would repair the slice at once
        (written,) = imported.slices
        path = f"{SLICES}/{written['metadata']['name']}"
        changed = [endpoint("10.4.77.1"), endpoint("10.4.77.9")]
        await planes["east"].admin.patch(path, {"endpoints": changed})
        await shadow.until(shadow.differences)
        wanted = [("ours", "10.4.77.2"), ("theirs", "10.4.77.9")]
        assert await asyncio.to_thread(shadow.differences) == wanted

    user = f"system:serviceaccount:{':'.join(ACCOUNT)}"
    for cluster, plane in planes.items():
        calls = await plane.calls_since(marks[cluster], user)
        assert calls
        assert [call for call in calls if call.is_write] == []
