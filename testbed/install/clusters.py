"""One test cluster with a release of the chart: kubectl, Helm, the CLI and its processes."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import yaml

from testbed.kube import build
from testbed.kube.tools import helm
from testbed.nodes import image, programs
from testbed.nodes.clusters import CGROUPS
from testbed.nodes.programs import run
from testbed.nodes.topology import Addresses
from testbed.waiting import wait_for

ROOT = Path(__file__).parents[2]
IMAGE = "registry.example/crdt-replicator"
NAMESPACE = "replicator-system"
AGENTS = "--selector=app.kubernetes.io/name=crdt-replicator"
"""Selects the agents' pods in every release, and no node agent."""
RESTRICTED = "pod-security.kubernetes.io/enforce=restricted"
PORT = 30443
READY = "300s"
RECOVERY = 200.0
"""Seconds to wait for traffic to return: repeated outages lengthen the recovery delay."""


class Leadership(NamedTuple):
    """A cluster's Lease and the restarts of its agents, to compare before and after a fault."""

    holder: str
    transitions: int
    restarts: int

    def changes_since(self, before: Leadership) -> int:
        """Count the changes of leader. A restart of an agent's container counts as one."""
        moved = self.transitions - before.transitions
        return max(moved, self.restarts - before.restarts, int(self.holder != before.holder))


@dataclass(frozen=True, slots=True)
class Cluster:
    """A cluster, which is a context of a kubeconfig."""

    name: str
    kubeconfig: Path
    nodes: Sequence[Addresses]
    helm_options: Sequence[str] = ()
    installed_in: float = 0.0
    """Seconds from ``helm install`` until all its agents were ready."""

    @property
    def addresses(self) -> Addresses:
        """The node that runs the control plane."""
        return self.nodes[0]

    def kubectl(self, *words: str) -> str:
        """Run kubectl as the administrator; returns what it prints."""
        return run(self.command(*words), ROOT)

    def command(self, *words: str) -> list[str]:
        """Return the command line of kubectl."""
        return ["kubectl", f"--kubeconfig={self.kubeconfig}", f"--context={self.name}", *words]

    def agents(self, *words: str) -> str:
        """Run kubectl in the namespace of the agents."""
        return self.kubectl("--namespace", NAMESPACE, *words)

    def leader(self) -> str:
        """Return the leader as ``pod/NAME``. A terminating pod keeps its label but is ignored."""
        listed = self.agents("get", "pods", "--output=json", "-l", "replicator.dev/role=leader")
        pods = (pod["metadata"] for pod in json.loads(listed)["items"])
        return "\n".join(f"pod/{pod['name']}" for pod in pods if "deletionTimestamp" not in pod)

    def agent_pods(self) -> dict[str, Any]:
        """Return the agents' Pod objects by ``pod/NAME``."""
        pods = json.loads(self.agents("get", "pods", AGENTS, "--output=json"))["items"]
        return {f"pod/{pod['metadata']['name']}": pod for pod in pods}

    def leadership(self) -> Leadership:
        """Read the Lease and the agents' restart counts."""
        lease = json.loads(self.agents("get", f"lease/replicator-{self.name}", "--output=json"))
        counts = "--output=jsonpath={.items[*].status.containerStatuses[*].restartCount}"
        restarts = sum(map(int, self.agents("get", "pods", AGENTS, counts).split()))
        spec = lease["spec"]
        return Leadership(spec.get("holderIdentity", ""), spec.get("leaseTransitions", 0), restarts)

    def wait_for_agents(self) -> None:
        """Wait until the agents have rolled out and one of them leads."""
        self.agents("rollout", "status", "deployment", f"--timeout={READY}")
        wait_for(lambda: len(self.leader().split()) == 1, f"a leader in {self.name}")

    def apply(self, *objects: Mapping[str, object]) -> None:
        """Create or update objects."""
        manifest = self.kubeconfig.with_name(f"{self.name}.json")
        manifest.write_text("\n".join(map(json.dumps, objects)), encoding="utf-8")
        self.kubectl("apply", "--validate=false", f"--filename={manifest}")

    @property
    def mesh(self) -> Path:
        """The directory that ``replicator init`` wrote."""
        return self.kubeconfig.with_name("mesh")

    @property
    def values(self) -> Path:
        """The Helm values that ``replicator init`` wrote."""
        return self.mesh / self.name / "values.yaml"

    def replicator(self, *words: str, statuses: Sequence[int] = (0,)) -> str:
        """Run the CLI as the operator, check its exit status and return its output."""
        variables = f"KUBECONFIG={self.kubeconfig}", f"REPLICATOR_OPERATOR={self.mesh}/operator"
        command = ["env", *variables, sys.executable, "-m", "replicator", f"--context={self.name}"]
        done = subprocess.run(
            [*command, *words], cwd=ROOT, capture_output=True, text=True, check=False
        )
        assert done.returncode in statuses, f"{words}: {done.returncode} {done.stdout}{done.stderr}"
        return done.stdout

    def findings(self) -> set[str]:
        """Return the codes of what ``doctor`` finds."""
        report = json.loads(self.replicator("doctor", "--output=json", statuses=(0, 1)))
        return {one["code"] for one in report["items"]}

    def helm(self, *words: str) -> str:
        """Run Helm in the namespace of the agents, and wait for the result."""
        options = f"--kube-context={self.name}", f"--namespace={NAMESPACE}", f"--timeout={READY}"
        return self.run(str(helm()), *words, *options, "--wait")

    def install(self, *options: str, source: Path = ROOT, values: Path | None = None) -> None:
        """Install or upgrade the chart of ``source``.

        ``values`` replaces both the values of ``init`` and ``helm_options``. Node agents are off
        unless an option enables them, because the tests share the machine's two cores with them.
        """
        self.helm(
            *("upgrade", "--install", "replicator", str(source / "deploy" / "chart")),
            *(
                [f"--values={values}"]
                if values
                else [f"--values={self.values}", *self.helm_options]
            ),
            f"--set=image.repository={IMAGE}",
            f"--set=peerService.type=NodePort,peerService.nodePort={PORT}",
            "--set=nodeAgent.enabled=false",
            *options,
        )

    def version(self) -> str:
        """Return the API server's version, such as 1.34.3."""
        return json.loads(self.kubectl("get", "--raw", "/version"))["gitVersion"].lstrip("v")

    def api_server_pid(self) -> int:
        """Return the process ID of this cluster's API server."""
        return _pid("kube-apiserver", f"--advertise-address={self.addresses.node}")

    def newest_pod(self, namespace: str, selector: str) -> str:
        """Return the newest pod with these labels as ``pod/NAME``."""
        options = f"--selector={selector}", "--sort-by=.metadata.creationTimestamp", "--output=name"
        return self.kubectl(f"--namespace={namespace}", "get", "pods", *options).split()[-1]

    def pod_pid(self, namespace: str, pod: str) -> int:
        """Return the process ID of the first container of ``pod/NAME``."""
        field = "--output=jsonpath={.status.containerStatuses[0].containerID}"
        container = self.kubectl(f"--namespace={namespace}", "get", pod, field).split("://")[1]
        groups = (Path(path) for path, _, _ in os.walk(CGROUPS))  # It skips those that vanish.
        files = (group / "cgroup.procs" for group in groups if group.name == container)
        for file in files:
            with suppress(FileNotFoundError):
                if pids := file.read_text().split():
                    return int(pids[0])
        raise ProcessLookupError(f"{pod} in {self.name} has no running container")

    def load_image(self, archive: Path, *nodes: Addresses) -> None:
        """Import an image into these running nodes, or else into all."""
        ctr = programs.ensure().containerd / "ctr"
        for node in nodes or self.nodes:
            kubelet = _pid("kubelet", f"--node-ip={node.node}")
            enter = "nsenter", "--mount", "--pid", f"--target={kubelet}"
            self.run(*enter, str(ctr), "--namespace=k8s.io", "images", "import", str(archive))

    def agree(self) -> None:
        """Wait until the agents are connected to all clusters and their state has converged."""
        status = f'until "$0" -m replicator --context {self.name} status; do sleep 0.2; done'
        self.run("timeout", str(RECOVERY), "sh", "-c", status, sys.executable)

    def run(self, *command: str) -> str:
        """Run a command with the kubeconfig of all clusters."""
        return run(["env", f"KUBECONFIG={self.kubeconfig}", *command], ROOT)


def _pid(program: str, argument: str) -> int:
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(FileNotFoundError, ProcessLookupError):
            words = path.read_bytes().replace(b",", b"\0").split(b"\0")
            if words[0].endswith(program.encode()) and argument.encode() in words:
                return int(path.parent.name)
    raise ProcessLookupError(f"no {program} runs with {argument}")


def in_parallel(action: Callable[[Cluster], object], clusters: Iterable[Cluster]) -> None:
    """Run an action on all these clusters at once."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(action, clusters))


def build_image(source: Path, name: str) -> None:
    """Build the Dockerfile of ``source`` on a locally built base, since none can be pulled."""
    base = image.ensure(build.cache_folder() / "base-image", image.AGENT_BASE)
    # Use the host's CA certificates, because the package index may be behind a TLS proxy.
    options = ["--isolation=chroot", "--network=host", "--volume=/etc/ssl/certs:/etc/ssl/certs:ro"]
    made = [f"--build-arg=BASE=docker-archive:{base}", f"--tag={name}"]
    run(["buildah", "bud", "--layers", *options, *made, "."], source)


def image_archive(archive: Path, source: Path = ROOT, tag: str = "") -> Path:
    """Build the image of ``source`` as ``archive``, by default with the tag that its chart uses."""
    chart = yaml.safe_load((source / "deploy/chart/Chart.yaml").read_text(encoding="utf-8"))
    name = f"{IMAGE}:{tag or chart['appVersion']}"
    build_image(source, name)
    run(["buildah", "push", name, f"docker-archive:{archive}:{name}"], ROOT)
    return archive
