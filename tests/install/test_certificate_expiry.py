"""What a client sees when all certificates have expired, and every pod is replaced."""

import time
from datetime import UTC, datetime, timedelta

import pytest

from replicator.gossip.transport.certificate_authority import (
    CLUSTER_DAYS,
    issue,
    load_authority,
    save_pair,
)
from testbed.install import additions, outages, scenarios, workload
from testbed.install.clusters import AGENTS, READY, RECOVERY, in_parallel
from testbed.install.traffic import sending
from testbed.waiting import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900, func_only=True)]

HEALTHY = workload.HEALTHY | {additions.BACKED: {"east"}}
LOCAL_ONLY = {name: {"east"} for name in HEALTHY if name != "remote"}
FAILOVER = 20
"""Seconds to wait for probes to set the old remote pods aside, on a busy machine."""


def store_certificate(cluster, *, expired):
    """Replace the Secret. An expired certificate ended minutes ago, which saves waiting for it."""
    now, folder = datetime.now(UTC), cluster.mesh / cluster.name
    authority = load_authority(cluster.mesh / "ca", now)
    issued_at = now - timedelta(days=CLUSTER_DAYS, minutes=5) if expired else now
    pair = issue(authority, cluster.name, [str(cluster.addresses.node)], issued_at)
    for name in ("tls.crt", "tls.key"):
        (folder / name).unlink()
    save_pair(pair, authority, folder)
    cluster.replicator("join", str(cluster.mesh), f"--context={cluster.name}")


def renew(cluster):
    store_certificate(cluster, expired=False)
    # A changed pod has its volumes updated at once, and otherwise only after a minute or more.
    cluster.agents("annotate", "pods", AGENTS, "--overwrite", f"renewed={time.time_ns()}")


def roll_pods(cluster):
    old = cluster.kubectl(workload.SCOPE, "get", "pods", workload.WEB, "--output=name").split()
    cluster.kubectl(workload.SCOPE, "rollout", "restart", "deployment", workload.WEB)
    cluster.kubectl(workload.SCOPE, "wait", *old, "--for=delete", f"--timeout={READY}")
    workload.wait_for_pods(cluster)


def expiry_events(cluster):
    selector = "--field-selector=reason=CertificateExpired"
    return cluster.agents("get", "events", selector, "--output=name").split()


@pytest.mark.covers("PM25")
def test_local_pods_serve_after_all_certificates_expire_and_renewal_restores_the_rest(
    deployed, east
):
    clusters = list(deployed.values())
    with additions.backed(clusters), sending(east, HEALTHY) as traffic:
        scenarios.restore(traffic, HEALTHY, east, within=15)
        try:
            in_parallel(lambda one: store_certificate(one, expired=True), clusters)
            outages.replace_agents(*clusters)
            traffic.settles(HEALTHY)  # The last known remote pods still run.
            in_parallel(roll_pods, clusters)
            traffic.settles(LOCAL_ONLY, within=FAILOVER)
            with traffic.stays(LOCAL_ONLY):
                diagnosis = east.replicator("doctor", statuses=(1, 4))
            assert "expired" in diagnosis, diagnosis
            assert "replicator pki issue" in diagnosis, diagnosis
            wait_for(lambda: expiry_events(east), "an Event about the certificate")
            before = east.leadership()
        finally:
            in_parallel(renew, clusters)
        traffic.settles(HEALTHY, within=RECOVERY)
        assert east.leadership().changes_since(before) == 0
