"""Prometheus and promtool, extracted once from Debian's packages without installing them."""

from __future__ import annotations

import shutil
import subprocess
import tempfile
from pathlib import Path

from .build import cache_folder


def programs() -> Path | None:
    """Return the directory of both binaries, downloading them if needed; None on failure."""
    folder = cache_folder() / "prometheus"
    found = (folder / "prometheus").exists() or (shutil.which("apt-get") and _fetch(folder))
    return folder if found else None


def _fetch(folder: Path) -> bool:
    with tempfile.TemporaryDirectory() as work:
        binaries = Path(work) / "usr" / "bin"
        # Since Debian 13, promtool has its own package.
        for name in ("prometheus", "promtool"):
            if not (binaries / name).exists() and not _extract(name, work):
                return False
        folder.mkdir(parents=True, exist_ok=True)
        for name in ("promtool", "prometheus"):
            shutil.move(binaries / name, folder / name)
    return True


def _extract(package: str, work: str) -> bool:
    for command in (
        ["apt-get", "download", package],
        ["sh", "-c", f"dpkg --extract {package}_*.deb ."],
    ):
        if subprocess.run(command, cwd=work, capture_output=True, check=False).returncode:
            return False
    return True
