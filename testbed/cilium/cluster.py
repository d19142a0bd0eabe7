"""One cluster: its pods, its agent and node agent, and the CLI."""

import json
import socket
import subprocess
import sys
from contextlib import suppress
from itertools import count
from pathlib import Path
from threading import Thread

import yaml

from testbed.cilium.api_server import CLUSTER_IP, SYSTEM, ApiServer
from testbed.cilium.node import Node
from testbed.cilium.programs import PROJECT, Daemons, cilium_folder, run, shell
from testbed.cilium.traffic import Pod
from testbed.kube.api import Object
from testbed.waiting import wait_for

MESH = Path("/run/mesh")
SERVICE_ACCOUNT = "/run/secrets/kubernetes.io/serviceaccount"
_ORDERS = "replicator-connections"
_OPERATOR_PORT, _HEALTH_PORT = 7480, 7481
_CNI_CONFIG = json.dumps({"cniVersion": "1.0.0", "name": "cilium", "type": "cilium-cni"})


class Cluster:
    def __init__(self, node: Node, api: ApiServer, daemons: Daemons, balancing: str | None) -> None:
        """``balancing`` is ``socket`` or ``packet``, or None without Cilium."""
        self.name = node.name
        self.node = node
        self.api = api
        self.balancing = balancing
        self.pods: dict[str, Pod] = {}
        self._daemons = daemons
        self._hosts = count(10)

    def __repr__(self) -> str:
        return self.name

    def add_pod(self, name: str, labels: Object, namespace: str = "shop") -> None:
        network = self.node.folder / "run/netns" / name  # Cilium looks here for sockets to close.
        network.touch()
        run("unshare", f"--net={network}", "ip", "link", "set", "lo", "up")
        created = self._create_pod(name, namespace, labels, {"name": "main"})
        if self.balancing:
            address = self._attach_with_cilium(created["metadata"])
        else:
            address = self._attach_directly(name, network)
        self._mark_running(created, address)
        self.pods[name] = Pod(self.node, name, network, address)

    def _create_pod(self, name: str, namespace: str, labels: Object, container: Object) -> Object:
        metadata = {"name": name, "namespace": namespace, "labels": labels}
        spec = {"nodeName": self.name, "containers": [container | {"image": "none"}]}
        return self.api.apply(
            {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
        )

    def _mark_running(self, pod: Object, address: str) -> None:
        status = {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]}
        self.api.set_status(pod, status | {"hostIP": self.node.address})

    def _attach_with_cilium(self, metadata: Object) -> str:
        name, uid = metadata["name"], metadata["uid"]
        results = []

        def attaches() -> bool:
            done = run(
                *self.node.confined(),
                "cilium-cni",
                stdin=_CNI_CONFIG,
                check=False,
                CNI_COMMAND="ADD",
                CNI_CONTAINERID=uid.replace("-", "") * 2,
                CNI_NETNS=f"/run/cilium/netns/{name}",
                CNI_IFNAME="eth0",
                CNI_PATH=str(cilium_folder() / "bin"),
                CNI_ARGS=f"K8S_POD_NAMESPACE={metadata['namespace']};K8S_POD_NAME={name};"
                f"K8S_POD_UID={uid}",
            )
            results.append(done.stdout)
            return done.returncode == 0

        # The plugin can give up while the first endpoint waits for the compiler.
        wait_for(attaches, f"the CNI plugin to attach {name}", 900)
        return json.loads(results[-1])["ips"][0]["address"].partition("/")[0]

    def _attach_directly(self, name: str, network: Path) -> str:
        subnet = f"10.{self.node.number}.0"
        address = f"{subnet}.{next(self._hosts)}"
        shell(
            f"ip link add p-{name} up type veth peer name eth0 netns {network}",
            f"ip addr add {subnet}.1/32 dev p-{name}",
            f"ip route add {address} dev p-{name}",
            namespace=self.node.namespace,
        )
        shell(
            f"ip addr add {address}/32 dev eth0",
            "ip link set eth0 up",
            f"ip route add default via {subnet}.1 dev eth0 onlink",
            namespace=network,
        )
        return address

    def start_agent(
        self, *, node_agents: bool = False, advertise: str = "pods", source: Path = PROJECT
    ) -> None:
        """Start or restart the agent with the chart's settings, but without a standby."""
        kubeconfig = self.api.kubeconfig("replicator", CLUSTER_IP if self.balancing else "")
        config = yaml.safe_load((MESH / self.name / "agent.yaml").read_text()) | {
            "source": {"kind": "kubernetes", "kubeconfig": str(kubeconfig), "advertise": advertise},
            "target": {"mode": "mcs", "node_agents": _ORDERS if node_agents else None},
            "probes": {"enabled": True},  # Outside a real pod, they are off by default.
            "health": f"0.0.0.0:{_HEALTH_PORT}",
        }
        file = MESH / self.name / "testbed.yaml"
        file.write_text(yaml.safe_dump(config))
        pod, daemon = self.pods["agent"], f"{self.name}-agent"
        command = sys.executable, "-P", "-m", "replicator", "agent", "--config", file
        variables = {"POD_IP": pod.address, "PYTHONPATH": str(source)}
        self._daemons.start(daemon, *self.node.inside(pod.namespace), *command, **variables)
        self.node.wait_for_page(daemon, pod.namespace, _HEALTH_PORT, "/readyz")

    def kill_agent(self) -> None:
        self._daemons.stop(f"{self.name}-agent", kill=True)

    def start_node_agent(self, template: Object) -> None:
        """Start the node agent, which has no orders until the agent is told to write them."""
        account = self.node.folder / "service-account"
        account.mkdir()
        (account / "token").write_text("replicator-node-agent")
        (account / "ca.crt").write_bytes(self.api.certificate.read_bytes())
        mounting = f'mount --bind $0 {SERVICE_ACCOUNT} && exec "$@"'
        self._daemons.start(
            f"{self.name}-node-agent",
            *self.node.inside(),
            *("unshare", "--mount", "sh", "-c", mounting, account),
            *(sys.executable, "-m", "replicator", "node-agent"),
            *(f"--config-map={_ORDERS}", f"--address={self.node.address}"),
            KUBERNETES_SERVICE_HOST=CLUSTER_IP,
            KUBERNETES_SERVICE_PORT="443",
        )
        container = {"name": "main", "ports": template["spec"]["containers"][0]["ports"]}
        pod = self._create_pod("node-agent", SYSTEM, template["metadata"]["labels"], container)
        self._mark_running(pod, self.node.address)

    def forward_operator_port(self) -> None:
        """Relay what ``kubectl port-forward`` would, for which there is no kubelet."""
        listener = socket.create_server(("127.0.0.1", 0))
        (self.node.folder / "forward").write_text(f"127.0.0.1:{listener.getsockname()[1]}")

        def relay() -> None:
            while True:
                outer, _ = listener.accept()
                inner = self.pods["agent"].new_socket()
                inner.connect_ex(("127.0.0.1", _OPERATOR_PORT))
                Thread(target=_copy, args=(outer, inner), daemon=True).start()
                Thread(target=_copy, args=(inner, outer), daemon=True).start()

        Thread(target=relay, daemon=True).start()

    def cli(self, line: str) -> subprocess.CompletedProcess[str]:
        return run(
            *(sys.executable, "-m", "replicator", "--context", self.name, *line.split()),
            check=False,
            KUBECONFIG=str(self.api.kubeconfig("admin")),
            REPLICATOR_OPERATOR=str(MESH / "operator"),
        )


def _copy(source: socket.socket, sink: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(65536):
            sink.sendall(data)
        sink.shutdown(socket.SHUT_WR)
