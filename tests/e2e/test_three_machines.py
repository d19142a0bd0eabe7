"""Runs the commands of the guide for three machines, in namespaces without a route out."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
GUIDE = (ROOT / "docs/guides/three-machines.md").read_text("utf-8")
IPV4, IPV6 = "192.0.2.", "2001:db8::"
"""The machines' addresses, without their numbers. The guide has the first."""
RELOADED = "until ssh fra grep tls_reloaded /srv/replicator.log; do sleep 1; done"
NOT_PROBED_YET = re.compile(r"replicator: (?:path|cluster) .*: warning: no .* accepted.*")
"""What `status` can print in the loop of step 3, which ends once the probes are accepted."""
NGINX_INSTALLED = """
ssh fra 'mount -t tmpfs tmpfs /var/log/nginx; mount -t tmpfs tmpfs /var/lib/nginx; nginx'
"""
SERVERS_STOPPED = """
ssh fra systemctl stop cart; ssh iad systemctl stop cart replicator
until call | grep -q sin; do sleep 1; done
"""
"""What step 4 leaves behind. Without the failover, step 6 would not wait for a probe of fra."""

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.skipif(
        os.geteuid() != 0 or not shutil.which("systemd-analyze"), reason="needs root and systemd"
    ),
]


def blocks(language):
    return re.findall(rf"```{language}\n(.*?)```", GUIDE, re.DOTALL)


def run(folder, *steps, network=IPV4):
    (folder / "examples").symlink_to(ROOT / "examples")
    addresses = f"NETWORK={network} PREFIX_LENGTH={24 if network == IPV4 else 64}"
    steps = (step.replace(f"echo {IPV4}", f"echo {network}") for step in steps)
    script = "\n".join([addresses, (ROOT / "tests/e2e/three_machines.sh").read_text(), *steps])
    limited = ["timeout", "--signal=KILL", "150"]
    isolated = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
    done = subprocess.run(
        [*limited, *isolated, "bash", "-c", script],
        cwd=folder,
        env={"PATH": os.environ["PATH"], "PYTHON": sys.executable, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    messages = done.stdout + done.stderr
    assert not re.findall(r".*(?:kube-proxy|NetworkPolic).*", messages)
    assert not re.findall(r".*warning.*", NOT_PROBED_YET.sub("", messages))
    return done.stdout


@pytest.mark.parametrize("network", [IPV4, IPV6])
def test_the_guides_client_fails_over_and_its_certificates_are_renewed(tmp_path, network):
    assert blocks("yaml")[0] in (ROOT / "examples/directory/global-cart.yaml").read_text()
    assert blocks("ini")[0] in (ROOT / "examples/directory/replicator.service").read_text()
    _installation, *steps, _start_nginx, _use_nginx = blocks("sh")
    printed = run(tmp_path, *steps, RELOADED, network=network)
    assert re.findall(r'\{"\w+": \d+\}', printed) == blocks("json")[0].splitlines()


@pytest.mark.skipif(
    not all(map(shutil.which, ("curl", "jq", "nginx"))), reason="needs curl, jq and nginx"
)
@pytest.mark.parametrize(
    ("network", "server"), [(IPV4, "192.0.2.3:8080"), (IPV6, "[2001:db8::3]:8080")]
)
def test_the_guides_nginx_leaves_a_stopped_server_for_the_next_machine_that_works(
    tmp_path, network, server
):
    assert blocks("nginx")[0] in (ROOT / "examples/directory/nginx-web.conf").read_text()
    _installation, configure, start, fail_over, _renew, *steps = blocks("sh")
    call = fail_over.partition("\ncall\n")[0]
    # nginx would also reach sin by retrying, if its list had every server.
    steps.append("ssh fra cat /etc/nginx/web.servers")
    before = NGINX_INSTALLED, configure, start, call, SERVERS_STOPPED
    printed = run(tmp_path, *before, *steps, network=network)
    assert re.findall(r"^server (.+);$", printed, re.MULTILINE) == [server]
    assert re.findall(r"^(?:fra|iad|sin)$", printed, re.MULTILINE) == ["fra", "sin"]
