"""Swaps agents between the former release and this one, on the same state.

``REPLICATOR_FORMER=COMMIT`` overrides the former release.
"""

import os
import shutil
import signal
import sqlite3
import subprocess
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing
from datetime import UTC, datetime
from pathlib import Path

import pytest

from clusters.runtime.clock import SystemClock
from deploy.release import ROOT, run
from replicator.lab.chaos.run import Run
from replicator.lab.chaos.script import Fault, Script, parse
from replicator.lab.chaos.world import ChaosWorld
from tests.compat.releases import RELEASES

FORMER_RELEASE = os.environ.get("REPLICATOR_FORMER") or RELEASES[-1]
NO_FORMER_RELEASE = (
    "git knows no former release here: fetch all commits, or name one in REPLICATOR_FORMER"
)
NEWER_SCHEMA_REGION = "eu-west-1"
"""The region in which the test bumps the journal schema before the rollback."""
SCRIPT = b"""
changes: 4
faults:
  - {fault: kill, region: us-east-1, for: 1s, healthy: 2m}
  - {fault: kill, region: us-west-2, for: 1s, healthy: 2m}
  - {fault: kill, region: eu-west-1, for: 1s, healthy: 2m}
  - {fault: kill, region: us-east-1, for: 1s, healthy: 2m}
  - {fault: kill, region: eu-west-1, for: 1s, healthy: 2m}
"""
"""Upgrades each region in turn, and then rolls two back.

The time to recover includes an agent's start, which depends on the machine's load.
"""

Program = Sequence[str]
"""The command that runs an agent of one release."""


def former_commit(release: str) -> str:
    """The commit of a former release; skips the test where there is none."""
    if shutil.which("git") is None:
        pytest.skip("there is no git to get the former release with")
    command = "git", "rev-parse", "--verify", f"{release}^{{commit}}"
    if os.environ.get("REPLICATOR_FORMER"):
        return run(*command).strip()
    found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    return found.stdout.strip() or pytest.skip(NO_FORMER_RELEASE)


class Releases(ChaosWorld):
    """Starts agents of the former release. Each fault switches one to the other release."""

    def __init__(self, folder: Path, script: Script, former: Program, newer: Program) -> None:
        super().__init__(folder, script, SystemClock())
        self._programs = former, newer
        self._newer: set[str] = set()

    def program(self, region: str) -> Sequence[str]:
        return self._programs[region in self._newer]

    @asynccontextmanager
    async def broken(self, fault: Fault) -> AsyncIterator[None]:
        region = fault.region
        self.signal(region, signal.SIGTERM)
        assert await self._processes[region].wait() == 0
        if region == NEWER_SCHEMA_REGION and region in self._newer:
            with closing(sqlite3.connect(self.home(region) / "state" / "own.db")) as journal:
                journal.execute("UPDATE meta SET value = value + 1 WHERE name = 'schema'")
                journal.commit()
        self._newer ^= {region}
        await self._launch(region)
        yield

    async def _launch(self, region: str) -> None:
        """Move a rejected journal aside first, as the agent's error message advises."""
        if self.refused(region) and not (aside := self.home(region) / "aside").exists():
            (self.home(region) / "state").rename(aside)
        await super()._launch(region)

    def refused(self, region: str) -> bool:
        """Return whether the region's agent rejected a journal as too new."""
        log = self.home(region) / "agent.log"
        return log.exists() and "that wrote it, or move the state" in log.read_text("utf-8")


async def upgrade_and_roll_back(folder: Path, former: Program, newer: Program) -> None:
    """Upgrade and roll back, and fail if an endpoint is lost, resurrected or duplicated."""
    script = parse(SCRIPT, "the upgrade")
    world = Releases(folder, script, former, newer)
    try:
        await world.start(datetime.now(UTC))
        results = await Run(script, world, SystemClock(), print).all()
    finally:
        await world.stop()
    broken = [result.broken for result in results]
    assert broken == [()] * len(script.faults), broken
    assert world.refused(NEWER_SCHEMA_REGION)
