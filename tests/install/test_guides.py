"""Runs the shell blocks of the getting-started guides on clusters that resemble kind's."""

import re
from datetime import UTC, datetime

import pytest
import yaml

from testbed.install import node_agents, outages, workload
from testbed.install.clusters import NAMESPACE, RESTRICTED, in_parallel
from tests.support.kubeconfigs import named_default

from .guides import commands, run_blocks
from .releases import CRDS, uninstall

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.timeout(1200, func_only=True),
    pytest.mark.parametrize("regions", ["shared-cidr-dual"], indirect=True),
]


@pytest.fixture
def fresh(east, west, north):
    """East and west without Replicator or the workload. North's agents have another CA."""

    def empty(cluster):
        uninstall(cluster)
        namespaces = NAMESPACE, workload.NAMESPACE, "shop"
        cluster.kubectl("delete", "namespaces", *namespaces, "--ignore-not-found")
        cluster.kubectl("delete", "customresourcedefinitions", *CRDS)

    def reinstall(cluster):
        cluster.helm("uninstall", "replicator", "--ignore-not-found", "--cascade=foreground")
        cluster.kubectl("delete", "namespaces", NAMESPACE, "shop", "--ignore-not-found")
        cluster.replicator("join", str(cluster.mesh), f"--context={cluster.name}")
        cluster.kubectl("label", "--overwrite", "namespace", NAMESPACE, RESTRICTED)
        cluster.install()
        workload.deploy(cluster)

    with outages.agents_down(north):
        in_parallel(empty, (east, west))
        yield east.kubeconfig
        in_parallel(reinstall, (east, west))


def test_the_guides_commands_install_the_agents_and_fail_over(fresh, east, tmp_path):
    """The testbed replaces the steps that need kind, Docker or pip."""
    script = [
        *commands("kind.md", "1. Create", "2. Build", "Clean up"),
        *commands("install.md", "1. Install", "2. Build"),
        *commands("first-failover.md"),
        *commands("remote-outage.md"),
    ]
    began = datetime.now(UTC)
    output = run_blocks(script, tmp_path, fresh)
    joined = output.partition("stored the certificate")[2].partition("replicator-tls   ")[0]
    assert "for a first install" in joined
    assert "labelled the new namespace" in joined
    assert "warning" not in joined
    for line in ("east has no ready endpoints", "west is unreachable", "exit status 1"):
        assert line in output
    pooled = re.findall(r"^\d\d:\d\d:\d\d (east|west|failed)$", output, re.MULTILINE)
    assert re.search(r"east .*west (failed )?east$", " ".join(pooled)), pooled
    # A timeout would bring the pooled client home too.
    assert "shop/cart" in node_agents.closed_services(east, began)


def test_the_install_guide_connects_clusters_whose_kubeconfigs_name_everything_default(
    fresh, east, west, tmp_path
):
    for cluster in (east, west):
        own = yaml.safe_load(cluster.kubectl("config", "view", "--minify", "--flatten"))
        (tmp_path / f"{cluster.name}.yaml").write_text(yaml.safe_dump(named_default(own)))
    script = [
        *commands("distributions.md"),
        *commands("install.md", "1. Install", "2. Build"),
    ]
    hosts = {f"{one.name.upper()}_HOST": one.addresses.node for one in (east, west)}
    output = run_blocks(script, tmp_path, fresh.with_name("none"), KUBE_DIR=str(tmp_path), **hosts)
    assert "Replication is healthy in east, west." in output
