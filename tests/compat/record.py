"""Records the fixtures of a release by running it: ``python -m tests.compat.record COMMIT``.

Certificates are valid for 100 years. No private key is kept: tests add a CA of their own to the
trust bundle, as in a CA rotation. What a release stores goes into its own directory and stays.
Its names and JSON shapes replace those of the release before it.

The tests do not compare metric label values.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.compat.agents import CLUSTERS, FIXTURES, ROOT, Agents, eventually, key_paths
from tests.compat.command_json import FILE, command_json

DECISIONS = (
    "drain east",
    "weight north 50 --service shop/cart",
    "stale keep --service shop/cart",
    "forget south --yes",
)
JSON_COMMANDS = (
    "snapshot verify snapshot.json --trust-bundle west/ca.crt",
    "pki check west/tls.crt",
    "encode west/source/cart.yaml --cluster west",
)


def extract(commit, directory):
    """Unpack a commit of this repository."""
    directory.mkdir()
    archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)  # noqa: S607
    subprocess.run(["tar", "x"], input=archive, cwd=directory, check=True)  # noqa: S607
    return directory


def run_script(tree, name, *arguments):
    """Run a script of this directory with the code and the test harnesses in ``tree``."""
    return subprocess.check_output(
        [sys.executable, "-", *arguments],
        input=Path(__file__).with_name(name).read_bytes(),
        cwd=tree,
        env={**os.environ, "PYTHONPATH": str(tree)},
    )


def command_keys(line, output):
    return key_paths(json.loads(output), f"output {line.split()[0]} ")


def run_scenario(agents):
    """Replicate, make one decision of each kind, and return the surface."""

    def cli(line):
        return agents.output("-m", "replicator", *line.split())

    surface = set(agents.output(Path(__file__).with_name("surface.py")).splitlines())
    cli("pki init ca --clusterset prod --days 36500")
    for name in CLUSTERS:
        cli(f"pki issue {name} --ca ca --cluster {name} --host 127.0.0.1 --days 36500")
    cli("pki issue operator --ca ca --operator admin --days 36500")
    agents.start(*CLUSTERS)
    eventually(lambda: len(agents.written("west")) == len(agents.written("east")) == 6)
    agents.stop("south")
    for line in DECISIONS:
        options = f"--agent {agents.address('west')} -o json --operator operator"
        surface.update(command_keys(line, cli(f"{line} {options}")))
    eventually(lambda: len(agents.written("west")) == len(agents.written("east")) == 4)
    for route in ("snapshot", "status", "config"):
        text = json.dumps(agents.get("west", route), indent=1).replace(f"{agents.directory}/", "")
        (agents.directory / f"{route}.json").write_text(text + "\n")
    for line in JSON_COMMANDS:
        surface.update(command_keys(line, cli(f"{line} -o json")))
    return surface | set(agents.surface("west"))


def record_command_json(tree, directory):
    agents = Agents(directory, tree)

    def cli(line):
        try:
            return agents.output("-m", "replicator", *line.split())
        except subprocess.CalledProcessError as error:  # A command that finds a fault exits with 1.
            return error.output

    try:
        return command_json(agents, cli)
    finally:
        agents.stop()


def write_lines(file, lines):
    file.write_text("".join(f"{line}\n" for line in sorted(lines)))


def record(commit, directory):
    agents = Agents(directory, extract(commit, directory / "tree"))
    try:
        surface = run_scenario(agents)
    finally:
        agents.stop()
    target = FIXTURES / commit
    shutil.rmtree(target, ignore_errors=True)
    for name in ("west/state", "west/target", "east/state"):
        shutil.copytree(directory / name, target / name)
    clusters = "--cluster=east=east.example:7443", "--cluster=west=west.example:7443"
    agents.output("-m", "replicator", "init", "mesh", "--clusterset=prod", *clusters)
    settings = "config.json", "mesh/east/agent.yaml", "mesh/east/values.yaml"
    for name in ("ca/ca.crt", "snapshot.json", *settings):
        shutil.copy(directory / name, target)
    (target / "outage").mkdir()
    run_script(agents.tree, "outage_leader.py", "fail", target / "outage")
    run_script(agents.tree, "full_checkpoint.py", target / "checkpoint.json.gz")
    run_script(agents.tree, "written_objects.py", target)
    shutil.copy(directory / "status.json", FIXTURES)
    write_lines(FIXTURES / "surface.txt", surface)
    write_lines(FIXTURES / FILE, record_command_json(agents.tree, directory / "commands"))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        record(sys.argv[1], Path(temporary))
