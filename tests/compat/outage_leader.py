"""One leader's term during a region's outage, run with the code in the working directory.

``python - fail|take-over DIRECTORY`` runs whole agents of a release in virtual time,
through that release's own harness. The directory holds what a leader leaves to its successor: the
checkpoint and the slices. The result is printed as JSON in the last line.
"""

import asyncio
import json
import shutil
import sys
import tempfile
from pathlib import Path

from tests.integration import test_failover_state as scenario

STEP_SECONDS = 0.1


async def ready_counts(harness, seconds):
    """Return each number of the region's endpoints that the slices listed as ready."""
    seen, versions = set(), None
    for _ in range(round(seconds / STEP_SECONDS)):
        if versions != (versions := harness.agents.file_versions("mesa")):
            seen.add(harness.ready())
        await asyncio.sleep(STEP_SECONDS)
    return sorted(seen)


async def fail(harness, store, folder, left):
    """Lose the region, and stop once the failover and the checkpoint are written."""
    async with harness.running(folder):
        harness.dark = True
        await asyncio.sleep(15)
        (left / scenario.KEY).write_bytes(store.entries[scenario.KEY])
        shutil.copytree(folder / "mesa" / "target", left / "target")
        return {"outage": [harness.ready()]}


async def take_over(harness, store, folder, left):
    """Start on what the previous leader left, alone and then with the region's agent."""
    async with harness.running(folder) as agents:
        for name in list(agents.running):
            await agents.kill(name)
        for path in (folder / scenario.MESA / "state", folder / "mesa" / "target"):
            shutil.rmtree(path)
        shutil.copytree(left / "target", folder / "mesa" / "target")
        store.entries = {scenario.KEY: (left / scenario.KEY).read_bytes()}
        harness.dark = True
        await agents.start(scenario.MESA)
        alone = await ready_counts(harness, 35)
        await agents.start("fjord-a")
        connected = await ready_counts(harness, 15)
        harness.dark = False
        await asyncio.sleep(30)
        problems = [code for code in harness.problems() if code.startswith("checkpoint")]
        return {"outage": alone + connected, "after": harness.ready(), "problems": problems}


@scenario.in_virtual_time
async def main(step, left):
    harness = scenario.FailoverHarness()
    with tempfile.TemporaryDirectory() as folder:
        run = {"fail": fail, "take-over": take_over}[step]
        result = await run(harness, harness.checkpoint, Path(folder), Path(left))
    sys.stdout.write(f"\n{json.dumps(result)}\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
