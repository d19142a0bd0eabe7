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
RELOADED = "until ssh fra grep tls_reloaded /srv/replicator.log; do sleep 1; done"


def blocks(language):
    return re.findall(rf"```{language}\n(.*?)```", GUIDE, re.DOTALL)


@pytest.mark.e2e
@pytest.mark.slow
@pytest.mark.skipif(
    os.geteuid() != 0 or not shutil.which("systemd-analyze"), reason="needs root and systemd"
)
def test_the_guides_client_fails_over_and_its_certificates_are_renewed(tmp_path):
    assert blocks("yaml")[0] in (ROOT / "examples/directory/global-cart.yaml").read_text()
    assert blocks("ini")[0] in (ROOT / "examples/directory/replicator.service").read_text()
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    _installation, *steps = blocks("sh")
    script = "\n".join([(ROOT / "tests/e2e/three_machines.sh").read_text(), *steps, RELOADED])
    limited = ["timeout", "--signal=KILL", "150"]
    isolated = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
    done = subprocess.run(
        [*limited, *isolated, "bash", "-c", script],
        cwd=tmp_path,
        env={"PATH": os.environ["PATH"], "PYTHON": sys.executable, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert re.findall(r'\{"\w+": \d+\}', done.stdout) == blocks("json")[0].splitlines()
    assert not re.findall(r"kube-proxy|NetworkPolic|warning", done.stdout + done.stderr)
