"""The former release beside this one: agents take each other's places on the same state.

``REPLICATOR_FORMER=COMMIT`` overrides the former release.
"""

from __future__ import annotations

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

from clusters.clock import SystemClock
from deploy.release import ROOT, run
from replicator.lab.chaos.folders import manifest
from replicator.lab.chaos.run import Run
from replicator.lab.chaos.script import Fault, Script, parse
from replicator.lab.chaos.world import ChaosWorld

FORMER = ("git", "rev-parse", "--verify", "--quiet", "fbdcfeb^{commit}")
NONE = "git knows no former release here: fetch all commits, or name one in REPLICATOR_FORMER"
RAISED = "eu-west-1"
"""Where the newer release is taken to have raised the schema of the journal."""
SCRIPT = b"""
changes: 4
faults:
  - {fault: kill, region: us-east-1, for: 1s}
  - {fault: kill, region: us-west-2, for: 1s}
  - {fault: kill, region: eu-west-1, for: 1s}
  - {fault: kill, region: us-east-1, for: 1s}
  - {fault: kill, region: eu-west-1, for: 1s}
"""
"""Each is replaced by the newer release; then two go back, one after the other."""

Program = Sequence[str]
"""What runs an agent of one release."""


def former_commit() -> str:
    """The commit of the former release; skips the test where there is none."""
    if shutil.which("git") is None:
        pytest.skip("there is no git to get the former release with")
    named = os.environ.get("REPLICATOR_FORMER")
    if named:
        return run("git", "rev-parse", "--verify", f"{named}^{{commit}}").strip()
    found = subprocess.run(FORMER, cwd=ROOT, capture_output=True, text=True, check=False)
    return found.stdout.strip() or pytest.skip(NONE)


class Releases(ChaosWorld):
    """Agents of the former release; a fault replaces one by the other release, on its state."""

    def __init__(self, folder: Path, script: Script, former: Program, newer: Program) -> None:
        super().__init__(folder, script, SystemClock())
        self._programs = former, newer
        self._newer: set[str] = set()

    def program(self, region: str) -> Sequence[str]:
        return self._programs[region in self._newer]

    def state(self, region: str, service: str, addresses: Sequence[str]) -> None:
        """Write in place for 1.0, which skips all other files after a rename during its startup."""
        path = self.home(region) / "source" / f"{service}.yaml"
        if region in self._newer or not path.exists():
            super().state(region, service, addresses)
        else:
            path.write_text(manifest(service, addresses), encoding="utf-8")

    @asynccontextmanager
    async def broken(self, fault: Fault) -> AsyncIterator[None]:
        region = fault.region
        self.signal(region, signal.SIGTERM)
        assert await self._processes[region].wait() == 0
        if region == RAISED and region in self._newer:
            with closing(sqlite3.connect(self.home(region) / "state" / "own.db")) as journal:
                journal.execute("UPDATE meta SET value = value + 1 WHERE name = 'schema'")
                journal.commit()
        self._newer ^= {region}
        await self._launch(region)
        yield

    async def _launch(self, region: str) -> None:
        """Do before what an agent said that refused its journal."""
        if self.refused(region) and not (aside := self.home(region) / "aside").exists():
            (self.home(region) / "state").rename(aside)
        await super()._launch(region)

    def refused(self, region: str) -> bool:
        """Whether the agent of a region met a journal that is too new for it."""
        log = self.home(region) / "agent.log"
        return log.exists() and "that wrote it, or move the state" in log.read_text("utf-8")


async def upgrade_and_go_back(folder: Path, former: Program, newer: Program) -> None:
    """Fails if an endpoint is lost, comes back or is there twice meanwhile."""
    script = parse(SCRIPT, "the upgrade")
    world = Releases(folder, script, former, newer)
    try:
        await world.start(datetime.now(UTC))
        results = await Run(script, world, SystemClock(), print).all()
    finally:
        await world.stop()
    broken = [result.broken for result in results]
    assert broken == [()] * len(script.faults), broken
    assert world.refused(RAISED)
