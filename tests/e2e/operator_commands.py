"""Runs an operator's command against a running agent."""

import asyncio
import subprocess

from replicator.config import load_config
from testbed.agent_programs import COMMAND, ENVIRONMENT


async def command(folder, *words):
    address = load_config(folder / "a" / "agent.yaml", {}).operator
    return await asyncio.to_thread(
        subprocess.run,
        [*COMMAND, *words, f"--agent={address}", "--output=json"],
        env=ENVIRONMENT | {"REPLICATOR_OPERATOR": str(folder / "operator")},
        capture_output=True,
        text=True,
    )
