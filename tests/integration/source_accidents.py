"""Damages the source directory of fjord, and watches what its peer mesa makes of that."""

import asyncio
import os
import shutil

import yaml

from crdt import pack
from replicator.agent.storage.journal import Journal
from testbed.virtual.agent_harness import manifest
from tests.integration.modes.history import service_of

ONE, TWO, THREE, FOUR = "10.1.0.1", "10.1.0.2", "10.1.0.3", "10.1.0.4"
STRAY = "resources: []\n"


def at_peer(agents):
    """Return fjord's addresses in mesa's files."""
    return sorted(agents.written("mesa").get("fjord", []))


async def stays(agents, *addresses, seconds=45):
    """Assert that the peer has these addresses throughout, beyond its guard against removals."""
    for _ in range(seconds * 10):
        assert at_peer(agents) == list(addresses)
        await asyncio.sleep(0.1)


async def becomes(agents, *addresses):
    await agents.until(lambda: at_peer(agents) == list(addresses))


async def doctor(agents):
    result = await agents.command("doctor", "-o", "wide")
    return result.status, " ".join(result.out.split())


async def happen(agents, when, accident):
    if when != "running":
        await agents.stop("fjord")
    if when == "stopped without journal":
        shutil.rmtree(agents.folder / "fjord/state")
    if when == "upgraded":
        await as_written_by_1_14(agents)
    accident()
    await agents.start_stopped()


def keep_uid_in_target(agents):
    """Store the UID where the agent of a read-only source does."""
    target = agents.folder / "fjord/target"
    target.mkdir()
    (target / ".replicator-uid").write_text("00000000-0000-4000-8000-000000000001")


async def as_written_by_1_14(agents):
    """Make the journal look as if release 1.14 had published last."""
    directories = {path.parent for path in (agents.folder / "fjord/source").glob("*/**/*.yaml")}
    directories |= {path.parent for path in directories}
    rows = [[os.fsencode(path), path.stat().st_ino, [0, 0]] for path in sorted(directories)]
    journal = await Journal.open(agents.folder / "fjord/state")
    await journal.remember("source/1/head", pack([[1, 1], []]))
    await journal.remember("subdirectories", pack(rows))
    await journal.close()


def two_slices(source):
    (source / "cart.yaml").write_text(yaml.safe_dump(service_of("cart", {})))
    (source / "one.yaml").write_text(manifest(ONE, name="one"))
    (source / "two.yaml").write_text(manifest(TWO, name="two"))


def dangle(path):
    path.with_name(".link").symlink_to("..data/missing.yaml")
    path.with_name(".link").replace(path)


DAMAGES = {
    "invalid": lambda path: path.write_text("kind: ["),
    "truncated": lambda path: path.write_text(""),
    "dangling": dangle,
    "mistyped": lambda path: path.write_text(path.read_text().replace(TWO, "10.1.0.2222")),
}
