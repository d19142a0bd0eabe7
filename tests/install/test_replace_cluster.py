"""Follows the guide that replaces west with north, while a client in east sends requests."""

import re
import sys
import time

import pytest

from testbed.install import workload
from testbed.install.clusters import NAMESPACE, RESTRICTED, ROOT, in_parallel
from testbed.install.traffic import WINDOW, count, sending
from testbed.waiting import wait_for

from .guides import run_blocks, shell_blocks
from .releases import uninstall

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(1200, func_only=True)]
GUIDE = "guides/add-remove-cluster.md"


def blocks(page, *headings):
    """Return the shell blocks directly under the headings that start with these words."""
    sections = re.split(r"\n#{2,} ", (ROOT / "docs" / page).read_text(encoding="utf-8"))
    found = shell_blocks("\n".join(one for one in sections if one.startswith(headings)))
    assert found, f"{page} has no commands under {headings}"
    return found


@pytest.fixture
def shell(deployed, tmp_path):
    """Runs blocks against clusters that have the workload, but no Replicator."""

    def empty(cluster):
        uninstall(cluster)
        cluster.kubectl("delete", "namespace", NAMESPACE)

    def reinstall(cluster):
        cluster.helm("uninstall", "replicator", "--ignore-not-found", "--cascade=foreground")
        cluster.kubectl("delete", "namespace", NAMESPACE, "--ignore-not-found")
        cluster.replicator("join", str(cluster.mesh), f"--context={cluster.name}")
        cluster.kubectl("label", "--overwrite", "namespace", NAMESPACE, RESTRICTED)
        cluster.install()
        workload.deploy(cluster)

    variables = {f"{name.upper()}_HOST": one.addresses.node for name, one in deployed.items()}
    exports = []

    def run(*script):
        kubeconfig = deployed["east"].kubeconfig
        run_blocks([*exports, *script], tmp_path, kubeconfig, ADVERTISE="pods", **variables)
        exports.extend(re.findall(r"(?m)^export .*\n", "".join(script)))

    in_parallel(empty, deployed.values())
    # No agent may learn of north from the imports of the former installation.
    for cluster in deployed.values():
        cluster.kubectl("delete", "serviceimports", "--all", "--all-namespaces")
    yield run
    in_parallel(reinstall, deployed.values())


def nodes_that_answer(traffic, cluster):
    now = time.monotonic()
    requests = traffic.between(now, now + 2 * WINDOW)
    return {one.node for one in requests if (one.service, one.reply) == ("remote", cluster.name)}


def test_the_guide_replaces_a_cluster_without_a_failed_connection(shell, east, west, north):
    shell(*blocks("getting-started/install.md", "3. ", "4. ", "5. ", "6. "))
    drain, forget = blocks(GUIDE, "Remove a cluster")
    before, after = workload.routes("west"), workload.routes("north")
    of_north = (
        "get",
        "endpointslices",
        "-oname",
        "-lmulticluster.kubernetes.io/source-cluster=north",
    )
    with sending(east, before) as traffic:
        traffic.settles(before)
        began = time.monotonic()
        with traffic.lossless():
            with traffic.stays(before):
                shell(*blocks(GUIDE, "1. Join"), *blocks(GUIDE, "Add a cluster"))
                wait_for(lambda: east.kubectl(workload.SCOPE, *of_north), "north's slices")

            shell(*blocks(GUIDE, "2. Move a share"))
            traffic.settles(workload.HEALTHY)
            assert len(nodes_that_answer(traffic, north)) == 1, "each node has one of two pods"

            shell(*blocks(GUIDE, "3. Move everything"), drain)
            traffic.settles(after | workload.remote_nodes(north))

            with traffic.stays(after):
                shell(*blocks("operations/uninstall.md", ""), forget)
                west.kubectl(workload.SCOPE, "delete", "deployments,pods", workload.WEB)
        sys.stdout.write(f"{count(traffic.between(began, time.monotonic()))}\n")
    shell("replicator --context east doctor\n", "replicator --context north doctor\n")
