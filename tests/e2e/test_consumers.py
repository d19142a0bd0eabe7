"""Runs the tests in consumers/ in one network namespace with no route out.

They share two control planes and two agents. CONSUMER_TESTS selects some of them, like pytest -k.
"""

import os
import subprocess
import sys

import pytest

from testbed.agent_programs import ROOT
from testbed.envoy import envoy
from testbed.kube import tools
from testbed.kube.crds import gateway_crds, multicluster_crds

from .consumers import INSIDE, OLD_CRDS, POD_RANGES


@pytest.mark.e2e
@pytest.mark.timeout(2400)
@pytest.mark.usefixtures("programs", "crds")
@pytest.mark.parametrize("marks", ["not slow", pytest.param("slow", marks=pytest.mark.slow)])
def test_the_consumer_tests_pass_in_an_isolated_namespace(tmp_path, marks):
    # Nothing can be downloaded from inside the namespace.
    tools.traefik()
    tools.haproxy()
    tools.coredns()
    tools.kubectl()
    envoy()
    gateway_crds()
    multicluster_crds(OLD_CRDS)
    resolver = tmp_path / "resolv.conf"
    resolver.write_text("nameserver 127.0.0.1\n")
    setup = [
        "ip link set lo up",
        *(f"ip route add local {cidr} dev lo" for cidr in POD_RANGES),
        'mount --bind "$0" /etc/resolv.conf',
        'exec "$@"',
    ]
    user = ["--map-root-user"] if os.geteuid() else []
    command = [
        *("unshare", *user, "--net", "--mount", "sh", "-c", " && ".join(setup), resolver),
        *(sys.executable, "-m", "pytest", "tests/e2e/consumers", f"--basetemp={tmp_path / 'run'}"),
        *("-m", marks, "-k", os.environ.get("CONSUMER_TESTS", "")),
    ]
    environment = {k: v for k, v in os.environ.items() if not k.lower().endswith("_proxy")}
    result = subprocess.run(command, env=environment | {INSIDE: "1"}, cwd=ROOT, check=False)
    narrowed = "CONSUMER_TESTS" in os.environ
    assert result.returncode in {0, pytest.ExitCode.NO_TESTS_COLLECTED if narrowed else 0}
