"""Reads the shell blocks of the manual, and runs them as a user would."""

import os
import re
import subprocess
import sys
from pathlib import Path

from replicator import __version__
from testbed.install.clusters import IMAGE, ROOT
from testbed.kube.tools import helm


def shell_blocks(text):
    return re.findall(r"^```sh\n(.*?)^```", text, re.DOTALL | re.MULTILINE)


def commands(page, *skipped):
    """Return the shell blocks of a getting-started guide, except under the ``skipped`` headings."""
    text = (ROOT / "docs/getting-started" / page).read_text(encoding="utf-8")
    sections = [one for one in text.split("\n## ") if not one.startswith(skipped)]
    return shell_blocks("\n".join(sections))


def run_blocks(blocks, directory, kubeconfig, **variables):
    """Run the blocks in one shell, require success and return the output."""
    for name in ("deploy", "examples"):
        if not (directory / name).exists():
            (directory / name).symlink_to(ROOT / name)
    path = f"{Path(sys.executable).parent}:{helm().parent}:{os.environ['PATH']}"
    variables |= {"KUBECONFIG": str(kubeconfig), "PATH": path}
    done = subprocess.run(
        ["/bin/bash", "-euc", "".join(blocks)],
        cwd=directory,
        env=os.environ | variables | {"REPOSITORY": IMAGE, "TAG": __version__},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    sys.stdout.write(done.stdout)
    assert done.returncode == 0
    return done.stdout
