"""What a machine needs for the release check, and the few tests that may be skipped anyway."""

import os
import shutil
import subprocess

from testbed import lone_node
from testbed.cilium.programs import CLANG, FOLDER
from testbed.install.setups import KEPT
from tests.compat.releases import RELEASES
from tests.gate.parts import TESTS
from tests.support.browser import PROGRAM as CHROMIUM

_NETWORK = "conntrack", "ip", "iptables", "nft", "unshare"
PROGRAMS = {
    "slow": ("fish", "jq", "pipx", "uv", "zsh"),
    "slow-e2e": (
        *_NETWORK,
        "cargo",
        "curl",
        "go",
        "ipset",
        "jq",
        "kubectl",
        "nginx",
        "systemd-analyze",
    ),
    "kernel": (*_NETWORK, "bindfs", "go", "ipset", "setpriv"),
    "install": (
        *_NETWORK,
        "buildah",
        "debootstrap",
        "go",
        "kubectl",
        "micromamba",
        "vde_switch",
        "wirefilter",
    ),
}
ALLOWED_SKIPS = {
    "release 1.0 needs os.memfd_create": "the installation tests run 1.0 in its own image",
}
"""The start of each message with which a test may skip, and why no coverage is lost."""


def excuse_of(skip: str) -> str | None:
    """Return why a skip with this message is allowed, if it is."""
    return next((why for start, why in ALLOWED_SKIPS.items() if skip.startswith(start)), None)


def missing(part: str) -> list[str]:
    """Name everything that this machine lacks to run all tests of a part."""
    found = [program for program in PROGRAMS[part] if not shutil.which(program)]
    if part != "slow" and os.geteuid():
        found.append("root")
    if part != "slow" and not found and (reason := lone_node.missing()):
        found.append(f"kernel support ({reason})")
    if part == "slow-e2e" and not CHROMIUM:
        found.append("chromium")
    if part == "kernel" and not (os.environ.get(FOLDER) and CLANG.is_dir()):
        found.append(f"clang-19, and the folder of Cilium's programs and source in {FOLDER}")
    if part == "install" and os.environ.get(KEPT):
        found.append(f"clusters of its own, because kept ones may run other code (unset {KEPT})")
    if not _has_history():
        found.append("the Git history of all releases (git fetch --unshallow)")
    return found


def _has_history() -> bool:
    if not (git := shutil.which("git")):
        return False
    command = [git, "show", "--no-patch", *RELEASES]
    return not subprocess.run(command, cwd=TESTS, capture_output=True, check=False).returncode
