"""The binaries of a node, built once into the cache of the end-to-end tests."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from testbed.kube import build, tools

CONTAINERD = "2.2.9"
CNI_PLUGINS = "1.9.1"
SMALL = "-s -w"
PACKAGE_SECONDS = 900.0


@dataclass(frozen=True, slots=True)
class NodePrograms:
    """Paths of the binaries. ``kubernetes``, ``containerd`` and ``cni`` are directories."""

    etcd: Path
    apiserver: Path
    controller_manager: Path
    kubernetes: Path
    """kubelet, kube-proxy and kube-scheduler."""
    containerd: Path
    cni: Path
    coredns: Path
    runc: Path


def releases(version: str) -> list[build.Release]:
    """Return the releases that a node needs in addition to the control plane."""
    kubernetes = build.kubernetes_release(version, ("kubelet", "kube-proxy", "kube-scheduler"))
    containerd = "github.com/containerd/containerd/v2"
    plugins = "github.com/containernetworking/plugins"
    return [
        replace(kubernetes, folder=f"{kubernetes.folder}-node"),
        build.Release(
            folder=f"containerd-{CONTAINERD}",
            module=containerd,
            version=f"v{CONTAINERD}",
            commands={
                name: f"{containerd}/cmd/{name}"
                for name in ("containerd", "containerd-shim-runc-v2", "ctr")
            },
            link_flags=SMALL,
            tags="no_btrfs no_zfs no_devmapper no_tracing",
        ),
        build.Release(
            folder=f"cni-plugins-{CNI_PLUGINS}",
            module=plugins,
            version=f"v{CNI_PLUGINS}",
            commands={
                name: f"{plugins}/plugins/{kind}/{name}"
                for kind, name in (
                    ("main", "ptp"),
                    ("main", "bridge"),
                    ("main", "loopback"),
                    ("ipam", "host-local"),
                )
            },
            link_flags=SMALL,
        ),
    ]


def ensure() -> NodePrograms:
    """Build any missing binaries; BuildError on failure."""
    plane = build.ensure()
    node, containerd, cni = map(build.locate, releases(build.selected_version()))
    return NodePrograms(
        etcd=plane.etcd,
        apiserver=plane.apiserver,
        controller_manager=plane.controller_manager,
        kubernetes=node,
        containerd=containerd,
        cni=cni,
        coredns=tools.coredns(),
        runc=_runc(build.cache_folder() / "runc"),
    )


def _runc(folder: Path) -> Path:
    """Unpack Debian's package, without installing it."""
    program = folder / "usr" / "sbin" / "runc"
    folder.mkdir(parents=True, exist_ok=True)
    with build.locked(folder / "lock", "runc"):
        if not program.is_file():
            run(["apt-get", "download", "runc"], folder)
            [package] = folder.glob("runc_*.deb")
            run(["dpkg", "-x", str(package), str(folder)], folder)
            package.unlink()
    return program


def run(command: Sequence[str], folder: Path) -> str:
    """Run a system command. On failure, raise BuildError with its last line of output."""
    found = shutil.which(command[0])
    if found is None:
        raise build.BuildError(f"the {command[0]} command is not on PATH")
    done = subprocess.run(
        [found, *command[1:]],
        cwd=folder,
        capture_output=True,
        text=True,
        timeout=PACKAGE_SECONDS,
        check=False,
    )
    if done.returncode != 0:
        said = (done.stderr.strip() or done.stdout.strip() or "it said nothing").splitlines()[-1]
        raise build.BuildError(f"`{' '.join(command)[:120]}` failed: {said}")
    return done.stdout
