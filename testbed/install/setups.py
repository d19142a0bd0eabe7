"""Starts clusters and installs the chart as in the install guide, or finds running ones.

Needs root, buildah and kubectl in addition to what the nodes need.

The tests do not cover every combination. Behind node ports, each kind of closing is tested with
some IP families and proxy modes. With pod addresses, the basic outage and drain run in iptables
mode, and their variants in nftables mode. A hanging webhook is tested only with a delay of 10 s.
Each upgrade changes one cluster, and then the other two together.
"""

import json
import os
import shutil
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from testbed.checkout import commit_of
from testbed.kube.build import BuildError
from testbed.kube.credentials import merge_kubeconfigs
from testbed.kube.tools import helm
from testbed.nodes.clusters import clusters_with_nodes
from testbed.nodes.programs import run
from testbed.nodes.topology import Topology

from . import node_agents, outages, xds
from .clusters import NAMESPACE, PORT, RESTRICTED, ROOT, Cluster, image_archive, in_parallel

CLUSTERS = ("east", "west", "north", "south")
KEPT = "REPLICATOR_TESTBED"
"""The variable that names the directory of ``python -m testbed.install up``."""
_STATE = "installed.json"
_COMMIT = "commit"
_CLI = sys.executable, "-m", "replicator"


@dataclass(frozen=True, slots=True)
class Setup:
    """The clusters, and extra options for ``replicator init`` and ``helm install``."""

    topology: Topology
    init_options: Sequence[str] = ()
    helm_options: Sequence[str] = ()


_THREE = Topology(3, two_nodes=(1, 3), iptables=(2,))
_SHARED = replace(_THREE, shared_cidr=True, bridged=(1,), dual=True)
SETUPS = {
    "routed": Setup(replace(_THREE, bridged=(2,)), (), (xds.HELM_OPTION,)),
    "shared-cidr-dual": Setup(_SHARED, ("--advertise=nodes",), (xds.HELM_OPTION,)),
    "ipv6-only": Setup(Topology(2, iptables=(2,), ipv6_only=True)),
}


class OtherSetupError(BuildError):
    """The running clusters do not have the requested setup."""


@asynccontextmanager
async def installed(
    folder: Path, setup: Setup, source: Path = ROOT
) -> AsyncIterator[dict[str, Cluster]]:
    """Start the first of ``CLUSTERS`` and install the code in ``source``; all agents are ready."""
    _record_commit(folder, source)
    archive = image_archive(folder / "image.tar", source)
    async with clusters_with_nodes(setup.topology, folder / "clusters", images=[archive]) as made:
        kubeconfig = merge_kubeconfigs(
            dict(zip(CLUSTERS, made.values(), strict=False)), folder / "kubeconfig"
        )
        clusters = [
            Cluster(name, kubeconfig, setup.topology.nodes(index), setup.helm_options)
            for index, name in enumerate(CLUSTERS[: len(made)], 1)
        ]
        mesh = clusters[0].mesh
        _init(clusters, mesh, setup.init_options, source)
        clusters[0].run(*_CLI, "join", str(mesh), *(f"--context={one.name}" for one in clusters))
        helm()  # installing Helm itself is not timed
        with ThreadPoolExecutor() as pool:
            ready = {one.name: one for one in pool.map(lambda one: _install(one, source), clusters)}
        state = asdict(setup) | {"seconds": {name: one.installed_in for name, one in ready.items()}}
        (folder / _STATE).write_text(json.dumps(state), encoding="utf-8")
        try:
            yield ready
        finally:
            (folder / _STATE).unlink()


@asynccontextmanager
async def kept_or_installed(folder: Path, setup: Setup) -> AsyncIterator[dict[str, Cluster]]:
    """Use the running clusters that ``REPLICATOR_TESTBED`` names, or else start new ones."""
    if kept := os.environ.get(KEPT):
        found, clusters = running(Path(kept))
        if found != setup:
            raise OtherSetupError(f"the clusters of {KEPT} have another setup: {found}")
        yield clusters
    else:
        async with installed(folder, setup) as clusters:
            yield clusters


def running(folder: Path) -> tuple[Setup, dict[str, Cluster]]:
    """Return the setup and clusters that another process has installed in ``folder``."""
    try:
        text = (folder / _STATE).read_text(encoding="utf-8")
    except FileNotFoundError:
        raise BuildError(f"no clusters run in {folder}; see `python -m testbed.install`") from None
    state = json.loads(text, object_hook=_with_tuples)
    seconds, topology = state.pop("seconds"), Topology(**state.pop("topology"))
    setup, kubeconfig = Setup(topology, **state), folder.absolute() / "kubeconfig"
    return setup, {
        name: Cluster(name, kubeconfig, topology.nodes(index), setup.helm_options, seconds[name])
        for index, name in enumerate(seconds, 1)
    }


def _with_tuples(fields: Mapping[str, object]) -> dict[str, object]:
    return {key: tuple(one) if isinstance(one, list) else one for key, one in fields.items()}


def roll(folder: Path, source: Path = ROOT, *, with_node_agents: bool = False) -> None:
    """Give running clusters the image, chart and ``init`` values of ``source``, and new pods."""
    setup, clusters = running(folder)
    _record_commit(folder, source)
    with tempfile.TemporaryDirectory(dir=folder.absolute()) as directory:
        archive = image_archive(Path(directory, "image.tar"), source)
        mesh = Path(directory, "mesh")
        _init(list(clusters.values()), mesh, setup.init_options, source)

        def update(cluster: Cluster) -> None:
            shutil.copy(mesh / cluster.name / "values.yaml", cluster.values)
            cluster.load_image(archive)
            with outages.agents_down(cluster):
                outages.delete_checkpoint(cluster)
                had_node_agents = node_agents.enabled(cluster)
                node_agents.switch(cluster, on=with_node_agents, source=source)
            if had_node_agents and with_node_agents:
                node_agents.replace(cluster)  # the image changed, but its tag did not

        in_parallel(update, clusters.values())


def _record_commit(folder: Path, source: Path) -> None:
    (folder / _COMMIT).write_text(commit_of(source), encoding="utf-8")


def installed_commit(cluster: Cluster) -> str:
    """Return the commit that the agents were built from, which may differ from this checkout's."""
    return cluster.kubeconfig.with_name(_COMMIT).read_text(encoding="utf-8")


def _init(clusters: Sequence[Cluster], mesh: Path, options: Sequence[str], source: Path) -> None:
    at = [
        f"--cluster={one.name}={one.addresses.with_port(one.addresses.node, PORT)}"
        for one in clusters
    ]
    run([*_CLI, "init", str(mesh), "--clusterset=prod", *at, *options], source)


def _install(cluster: Cluster, source: Path) -> Cluster:
    cluster.kubectl("label", "--overwrite", "namespace", NAMESPACE, RESTRICTED)
    began = time.monotonic()
    cluster.install(source=source)
    return replace(cluster, installed_in=time.monotonic() - began)
