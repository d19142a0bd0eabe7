"""Each way of installing the last commit gives a command that runs two agents.

These tests need a package index. The pipx and uv cases need those tools on PATH.
"""

import os
import shutil
import sys

import pytest

from deploy.release import ROOT, TRIAL
from deploy.release import run as release_run

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
DEMO = ("demo", "--regions=2", "--seconds=10", "--no-wan")
WITHOUT_LINUX = """
import os, resource, socket, time
for module, names in [
    (os, "memfd_create MFD_CLOEXEC pidfd_open sched_getaffinity fdatasync"),
    (socket, "TCP_INFO TCP_CORK TCP_USER_TIMEOUT TCP_KEEPIDLE"),
    (resource, "prlimit"),
    (time, "CLOCK_BOOTTIME"),
]:
    for name in names.split():
        vars(module).pop(name, None)
if hasattr(os, "process_cpu_count"):  # On Linux, it calls sched_getaffinity.
    os.process_cpu_count = os.cpu_count
"""


@pytest.fixture
def run(tmp_path):
    """Run a program in a directory that holds a clone named ``checkout``."""
    release_run("git", "clone", "--quiet", ROOT, tmp_path / "checkout")
    return lambda *words: release_run(*words, at=tmp_path)


@pytest.fixture(scope="module")
def venv(tmp_path_factory):
    """One environment for the pip cases, so that dependencies are installed once."""
    path = tmp_path_factory.mktemp("venv")
    release_run(sys.executable, "-m", "venv", "--without-pip", path)
    return path


def pip_install(run, venv, requirement):
    pip = (sys.executable, "-m", "pip", "--python", venv)
    run(*pip, "uninstall", "--yes", "crdt-replicator", "crdt-replicator-crdt")
    run(*pip, "install", "--no-compile", requirement)


@pytest.mark.parametrize("way", ["wheel", "build", "git", "pipx", "uv"])
def test_the_package_installs_alone_and_runs_two_agents(run, venv, tmp_path, monkeypatch, way):
    is_tool = way in {"pipx", "uv"}
    checkout, home = tmp_path / "checkout", tmp_path / "tool" if is_tool else venv
    if is_tool and shutil.which(way) is None:
        pytest.skip(f"{way} is not installed")
    for name in ("PIPX_HOME", "PIPX_MAN_DIR", "UV_TOOL_DIR"):
        monkeypatch.setenv(name, str(home / name))
    for name in ("PIPX_BIN_DIR", "UV_TOOL_BIN_DIR"):
        monkeypatch.setenv(name, str(home / "bin"))
    match way:
        case "wheel":
            run(sys.executable, "-m", "pip", "wheel", "--no-deps", checkout)
        case "build":
            pip_install(run, venv, "build")
            run(venv / "bin" / "python", "-m", "build", "--outdir=.", checkout)
        case "git":
            pip_install(run, venv, f"git+{checkout.as_uri()}")
        case "pipx":
            run("pipx", "install", "--python", sys.executable, checkout)
        case "uv":
            run("uv", "tool", "install", "--python", sys.executable, checkout)
    shutil.rmtree(checkout)
    for wheel in tmp_path.glob("*.whl"):
        pip_install(run, venv, wheel)
    (metadata,) = home.rglob("crdt_replicator*.dist-info/METADATA")
    assert " @ file:" not in metadata.read_text("utf-8")
    run(home / "bin" / "replicator", *DEMO)


def test_the_crdt_test_kit_installs_and_runs_without_the_checkout(run, venv, tmp_path):
    pip_install(run, venv, "./checkout/kit[testing]")
    shutil.rmtree(tmp_path / "checkout")
    run(venv / "bin" / "python", "-c", TRIAL)


def test_the_demo_runs_without_linux_only_calls(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(WITHOUT_LINUX)
    python = ("env", f"PYTHONPATH={tmp_path}{os.pathsep}{ROOT}", sys.executable)
    release_run(*python, "-c", "import os; assert not hasattr(os, 'memfd_create')")
    release_run(*python, "-m", "replicator", *DEMO)
