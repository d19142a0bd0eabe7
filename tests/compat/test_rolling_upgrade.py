"""Upgrades from the former release's wheels, which run with the current dependencies."""

import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

import pytest

from deploy.release import Commit, export, run
from replicator.lab.harness.processes import AGENT
from testbed.kube.build import cache_folder
from tests.compat.rolling_upgrade import FORMER_RELEASE, former_commit, upgrade_and_roll_back

# Not an end-to-end test: it needs no API server, and a dozen of those starve its agents.
pytestmark = [pytest.mark.extended, pytest.mark.timeout(900)]


def python(release: Path) -> Sequence[str]:
    """Return a Python command that imports the modules of ``release`` first."""
    return ("env", f"PYTHONPATH={release}", sys.executable, "-P")


@pytest.fixture(scope="session")
def former() -> Path:
    """Build both wheels of the former release once, and install them in their own directory."""
    commit = former_commit(FORMER_RELEASE)
    home = cache_folder() / f"release-{commit}"
    if not home.exists():
        home.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=home.parent) as name:
            source, made = export(Commit(commit, 0), Path(name) / "source"), Path(name) / "made"
            install = ("pip", "install", "--no-deps", "--no-build-isolation", "--target", made)
            run(sys.executable, "-m", *install, source / "kit", source)
            made.rename(home)
    run(*python(home), "-m", "pip", "check")  # names missing or outdated dependencies
    used = run(*python(home), "-c", "import replicator; print(replicator.__file__)")
    assert Path(used).is_relative_to(home)
    return home


@pytest.mark.covers("P47")
async def test_a_rolling_upgrade_and_rollback_lose_no_endpoint(
    former: Path, tmp_path: Path
) -> None:
    await upgrade_and_roll_back(tmp_path, (*python(former), "-m", "replicator", "agent"), AGENT)
