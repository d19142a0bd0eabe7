"""Installs the previous release and removes the current one."""

from pathlib import Path
from typing import NamedTuple

from deploy.release import Commit, export
from testbed.install import outages
from testbed.install.clusters import IMAGE, image_archive, in_parallel
from testbed.waiting import wait_for
from tests.compat.releases import COMMITS, PREVIOUS

OURS = "--selector=endpointslice.kubernetes.io/managed-by=crdt-replicator"
CRDS = "serviceexports.multicluster.x-k8s.io", "serviceimports.multicluster.x-k8s.io"


class Release(NamedTuple):
    """The files of the previous release, whose image is on the nodes."""

    commit: str
    source: Path

    def install(self, cluster, *options):
        tag = f"--set-string=image.tag={self.commit}"
        cluster.install(tag, *options, source=self.source, values=cluster.values)
        cluster.wait_for_agents()

    @property
    def image(self):
        return f"{IMAGE}:{self.commit}"

    def upgrade(self, cluster, *options):
        """Replace this release with the current code, and keep its values."""
        cluster.install(*options, values=cluster.values)
        cluster.wait_for_agents()
        wait_for(lambda: leader_image(cluster) not in {None, self.image}, "an upgraded leader")

    def roll_back(self, cluster):
        """Return to the first revision, which must be of this release."""
        cluster.helm("rollback", "replicator", "1")
        cluster.wait_for_agents()
        wait_for(lambda: leader_image(cluster) == self.image, "a leader of the earlier release")


def in_two_waves(action, clusters):
    """Change the first cluster and then the others, so that both states run side by side."""
    first, *others = clusters
    action(first)
    in_parallel(action, others)


def leader_image(cluster):
    """Return the image of the cluster's leader, or None during a handover."""
    pod = cluster.agent_pods().get(cluster.leader())
    return pod and pod["spec"]["containers"][0]["image"]


def load(clusters, directory):
    """Build the image of the previous release and import it into these clusters."""
    commit = COMMITS[PREVIOUS]
    source = export(Commit(commit, 0), directory / "source")
    archive = image_archive(directory / "image.tar", source, commit)
    in_parallel(lambda cluster: cluster.load_image(archive), clusters)
    return Release(commit, source)


def uninstall(cluster):
    cluster.helm("uninstall", "replicator", "--cascade=foreground")
    outages.delete_checkpoint(cluster)
    cluster.kubectl("delete", "endpointslices", "--all-namespaces", OURS)
