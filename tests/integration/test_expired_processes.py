"""Agent processes that start with expired credentials, and the documented ways back."""

import os
import re
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import yaml

from replicator.address import TcpAddress
from replicator.cli.init import lay_out
from testbed.kube.ports import free_ports
from testbed.virtual.agent_harness import manifest
from testbed.waiting import wait_for
from tests.replicator.cli.command import run
from tests.support.certificates import soon

pytestmark = pytest.mark.slow

GUIDE = Path(__file__).parents[2] / "docs/guides/certificates.md"
HOST, POD, NAMES = "127.0.0.1", "10.2.0.1", ("east", "west")
WITHOUT_KUBERNETES = """
replicator() { [ "$1" = join ] || "$PYTHON" -m replicator "$@"; }
"""
"""These agents read the directories that ``join`` would upload."""


@contextmanager
def agents_installed(mesh, days_ago):
    ports = zip(NAMES, free_ports(len(NAMES)), strict=True)
    members = [(name, TcpAddress(HOST, port)) for name, port in ports]
    lay_out(mesh, "prod", members, soon(-24 * days_ago))
    (mesh / "west/source/cart.yaml").write_text(manifest(POD))
    with ExitStack() as stack:
        for name in NAMES:
            file = mesh / name / "agent.yaml"
            config = yaml.safe_load(file.read_text()) | {"probes": {"enabled": False}}
            config |= {"operator": f"unix:{mesh / name}.sock", "health": None}
            file.write_text(yaml.safe_dump(config))
            command = [sys.executable, "-m", "replicator", "agent", "--config", file]
            stack.callback(stack.enter_context(subprocess.Popen(command)).terminate)
        wait_for(lambda: len(list(mesh.glob("*.sock"))) == len(NAMES), "the agents", 30)
        yield


def shell(script, folder):
    variables = os.environ | {"PYTHON": sys.executable, "EAST_HOST": HOST, "WEST_HOST": HOST}
    command = ["/bin/sh", "-euc", WITHOUT_KUBERNETES + script]
    subprocess.run(command, cwd=folder, env=variables, check=True)


@pytest.mark.parametrize(("expired", "days_ago"), [("leaf", 386), ("ca", 3671)])
def test_agents_with_expired_credentials_link_only_after_the_advised_steps(
    tmp_path_factory, capsys, expired, days_ago
):
    mesh = tmp_path_factory.mktemp("e") / "mesh"

    def east(*words):
        return run(capsys, *words, "--agent", f"unix:{mesh}/east.sock")

    with agents_installed(mesh, days_ago):
        wait_for(lambda: "refused" in east("peers").out, "a rejected handshake")
        assert POD not in east("endpoints").out
        assert run(capsys, "config", "check", mesh / "east/agent.yaml").status == 2
        cause = east("doctor", "-o", "json").document["causes"][0]
        assert "expired" in cause["message"]
        if expired == "leaf":
            commands = "\n".join(re.findall("`(.*?)`", cause["cure"])).replace("HOST", HOST)
            for name in NAMES:
                shell(commands.replace("ID", name), mesh)
        else:
            heading = re.search('"(.*)"', cause["cure"])[1]
            section = GUIDE.read_text("utf-8").partition(f"## {heading}\n")[2]
            shell(re.search(r"(?s)```sh\n(.*?)```", section)[1], mesh.parent)
        wait_for(lambda: POD in east("endpoints").out, "replication")
        wait_for(lambda: east("doctor").status == 0, "a healthy clusterset")
        assert east("drain", "west", "--operator", mesh / "operator").status == 0
