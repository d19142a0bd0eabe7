"""Upgrades between the former release's image and this one's, each with its own libraries."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from deploy.release import ROOT, Commit, export, run
from testbed.install.clusters import IMAGE, build_image
from tests.compat.rolling_upgrade import (
    FORMER_RELEASE,
    Program,
    former_commit,
    upgrade_and_roll_back,
)

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(1800)]

ENTER = """
for seen in /dev /proc "$1"; do mkdir -p "$0$seen"; mount --rbind "$seen" "$0$seen"; done
shift; exec chroot "$0" /opt/replicator/bin/replicator agent "$@"
"""
"""Avoids ``buildah run``, which turns every signal into SIGKILL."""


@contextmanager
def agent_of(source: Path, tag: str, folder: Path) -> Iterator[Program]:
    """Yield a command that runs the agent in the image of ``source``, with ``folder`` mounted."""
    build_image(source, f"{IMAGE}:{tag}")
    container = run("buildah", "from", "--pull=never", f"{IMAGE}:{tag}").split()[-1]
    try:
        root = run("buildah", "mount", container).split()[-1]
        yield ("unshare", "--mount", "sh", "-ec", ENTER, root, str(folder))
    finally:
        run("buildah", "rm", container)


async def test_a_rolling_image_upgrade_and_rollback_lose_no_endpoint(tmp_path: Path) -> None:
    source = export(Commit(former_commit(FORMER_RELEASE), 0), tmp_path / "former")
    mesh = tmp_path / "mesh"
    with agent_of(source, "former", mesh) as former, agent_of(ROOT, "newer", mesh) as newer:
        await upgrade_and_roll_back(mesh, former, newer)
