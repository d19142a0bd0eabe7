"""What clients see when pods, exports and regions are added and removed."""

import json
import sys

import pytest
import yaml

from testbed.install.clusters import AGENTS, READY, RECOVERY, Cluster
from testbed.install.shop import (
    ADDRESSES,
    NAME,
    SHOP,
    SOURCE,
    address,
    collect_replies,
    imported_endpoints,
    restart_pods,
    scale,
    set_affinity,
    wait_for_replies,
    wait_for_slices,
)
from testbed.nodes.faults import cut_off
from testbed.nodes.files import PROXY_SYNC_MS

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.timeout(1800, func_only=True),
]

Installed = dict[str, Cluster]
MULTICLUSTER = "multicluster.kubernetes.io/service-name=cart"
TERMINATING = "endpoints[?(@.conditions.terminating==true)].addresses[0]"
SOON = 20
"""Seconds within which all clusters must delete an unexported service."""


@pytest.mark.covers("PM12")
async def test_clients_fail_over_when_all_local_pods_are_gone(clusters: Installed) -> None:
    west = clusters["west"]
    wait_for_replies(west, "west", times=50)

    with collect_replies(west, "east", "north", times=50) as answers:
        scale(west, 0)

    last = max(at for at, by in answers if by == "west")
    first = min(at for at, by in answers if by in ("east", "north"))
    failed = sum(by == "-" for _, by in answers)
    sys.stdout.write(
        f"failover: {1000 * (first - last):.0f} ms and {failed} failed requests, one being made "
        f"every 20 ms and kube-proxy waiting {PROXY_SYNC_MS} ms between two syncs\n"
    )
    assert first - last < 2 + PROXY_SYNC_MS / 1000

    scale(west, 1)
    wait_for_replies(west, "west", times=50)


async def test_the_clusterset_name_reaches_only_exporting_clusters(clusters: Installed) -> None:
    exporters = clusters["east"], clusters["north"]
    try:
        for cluster in exporters:
            _export(cluster)
        # An import follows its Service's affinity, which is local.
        wait_for_replies(clusters["east"], "east", times=50, name=f"{NAME}.clusterset.local")
        for cluster in clusters.values():
            set_affinity(cluster, "none")
            for exporter in exporters:
                answers = wait_for_replies(cluster, exporter.name, name=f"{NAME}.clusterset.local")
                assert "west" not in {by for _, by in answers}
    finally:
        for cluster in exporters:
            cluster.kubectl(*SHOP, "delete", "serviceexport", "cart")
    for cluster in clusters.values():
        gone = "--for=delete", f"--timeout={SOON}s"
        cluster.kubectl(*SHOP, "wait", "serviceimport/cart", *gone)
        wait_for_slices(cluster, MULTICLUSTER, "metadata.name", "", SOON)


async def test_removing_the_global_annotation_deletes_remote_slices(clusters: Installed) -> None:
    east, *others = clusters.values()
    for cluster in others:
        wait_for_slices(cluster, f"{SOURCE}=east", ADDRESSES, address(east))

    east.kubectl(*SHOP, "annotate", "service", "cart", "replicator.dev/global-")

    for cluster in others:
        wait_for_slices(cluster, f"{SOURCE}=east", "metadata.name", "", SOON)


async def test_a_terminating_endpoint_is_imported_as_terminating(clusters: Installed) -> None:
    """The client pod ignores SIGTERM, so it stays until its grace period ends."""
    east, west = clusters["east"], clusters["west"]
    set_affinity(west, "none")  # a fallback endpoint would look terminating in any case
    pod = east.kubectl(*SHOP, "get", "pods", "-l", "app=client", "-o", "name").strip()
    at = address(east, "client")
    selector = {"spec": {"selector": {"app": "client"}}}
    east.kubectl(*SHOP, "patch", "service", "cart", "--patch", json.dumps(selector))
    wait_for_slices(west, f"{SOURCE}=east", ADDRESSES, at)

    east.kubectl(*SHOP, "delete", pod, "--grace-period=60", "--wait=false")
    wait_for_slices(west, f"{SOURCE}=east", TERMINATING, at)

    east.kubectl(*SHOP, "delete", pod, "--grace-period=0", "--force")


@pytest.mark.covers("PM33")
async def test_a_partitioned_cluster_keeps_its_imports_across_agent_restarts(
    clusters: Installed,
) -> None:
    """The agents restart twice without peers or stored state, and still fail over."""
    west, north = clusters["west"], clusters["north"]
    for name in ("east", "west"):
        wait_for_slices(north, f"{SOURCE}={name}", ADDRESSES, address(clusters[name]))
    wait_for_replies(north, "north", times=50)
    before = imported_endpoints(north)

    with cut_off(north.addresses.index):
        renewed = restart_pods(west)
        for replicas, others_count in ((0, "true"), (1, "false")):
            north.agents("delete", "pods", AGENTS, "--grace-period=0", "--force")
            north.agents("rollout", "status", "deployment", f"--timeout={READY}")
            scale(north, replicas)
            wait_for_slices(north, f"{SOURCE}=west", "endpoints[*].conditions.ready", others_count)
        wait_for_replies(north, "north", times=50)
        # The slices and addresses remain, but an unreachable cluster is not a fallback.
        off = {"conditions": {"ready": False, "serving": False, "terminating": False}}
        kept = {uid: [one | off for one in endpoints] for uid, endpoints in before.items()}
        assert imported_endpoints(north) == kept

    wait_for_slices(north, f"{SOURCE}=west", ADDRESSES, renewed)
    wait_for_slices(
        north, f"{SOURCE}=west", "endpoints[*].conditions.serving", "true", int(RECOVERY)
    )
    north.agree()


def _export(cluster: Cluster) -> None:
    about = {"name": "cart", "namespace": "shop"}
    version = "multicluster.x-k8s.io/v1beta1"
    export = {"apiVersion": version, "kind": "ServiceExport", "metadata": about}
    manifest = cluster.kubeconfig.with_name(f"{cluster.name}-export.yaml")
    manifest.write_text(yaml.safe_dump(export), encoding="utf-8")
    cluster.kubectl("apply", "--filename", str(manifest))
