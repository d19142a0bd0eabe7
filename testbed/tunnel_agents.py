"""Real agents at both ends of a tunnel, with directories instead of Kubernetes."""

import json
import subprocess
import sys
from collections.abc import Collection
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path

from replicator.gossip.transport.certificate_authority import create_ca, issue, save_pair
from testbed.tunnel import Tunnel
from testbed.waiting import wait_for

PORT = 8080
WITHOUT_CAPABILITIES = "setpriv", "--bounding-set=-all", "--inh-caps=-all", "--no-new-privs"


def serve(net: Tunnel) -> None:
    """Listen at the far end."""
    listener = net.far.socket(net.far_address)
    listener.bind(("", PORT))
    listener.listen(4096)


class Clusterset:
    """Agents without capabilities: fjord at the near end, and mesa with a pod at the far end."""

    def __init__(self, stack: ExitStack, net: Tunnel, folder: Path) -> None:
        self.net, self.folder = net, folder
        serve(net)
        now = datetime.now(UTC)
        authority = create_ca("prod", now)
        for name, host, peer, address in (
            ("fjord", net.near, "mesa", net.far_address),
            ("mesa", net.far, "fjord", net.near_address),
        ):
            (folder / name / "source").mkdir(parents=True)
            save_pair(issue(authority, name, [], now), authority, folder / name)
            url = f"https://[{address}]:7443" if ":" in address else f"https://{address}:7443"
            config = {
                "clusterset": "prod",
                "cluster": name,
                "listen": "[::]:7443",
                "health": None,
                "state": "state",
                "peers": [{"cluster": peer, "url": url}],
                "tls": {"certificate": "tls.crt", "key": "tls.key", "trust_bundle": "ca.crt"},
                "source": {"kind": "directory", "path": "source", "export": "all"},
                "target": {"mode": "directory", "path": "target"},
                "probes": {"enabled": True},
            }
            path = folder / name / "agent.yaml"
            path.write_text(json.dumps(config))
            command = *WITHOUT_CAPABILITIES, sys.executable, "-m", "replicator", "agent"
            with host.entered(), (folder / f"{name}.log").open("w") as log:
                agent = subprocess.Popen([*command, "--config", path], stdout=log, stderr=log)
            stack.enter_context(agent)
            stack.callback(agent.kill)

    def publish(self, *services: str) -> None:
        """Export services from mesa in one change, and wait until fjord has written the last."""
        documents = []
        for service in services:
            document = {
                "apiVersion": "discovery.k8s.io/v1",
                "kind": "EndpointSlice",
                "metadata": {
                    "name": service,
                    "namespace": "shop",
                    "labels": {"kubernetes.io/service-name": service},
                },
                "addressType": "IPv6" if ":" in self.net.far_address else "IPv4",
                "ports": [{"name": "http", "port": PORT, "protocol": "TCP"}],
                "endpoints": [{"addresses": [self.net.far_address]}],
            }
            documents.append(json.dumps(document))
        (self.folder / "new").write_text("\n---\n".join(documents))
        (self.folder / "new").replace(self.folder / "mesa" / "source" / f"{services[0]}.yaml")
        target = self.folder / "fjord" / "target"
        wait_for(lambda: any(target.rglob(f"*{services[-1][:16]}*")), "the service in fjord", 90)

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run the CLI against fjord."""
        with self.net.near.entered():
            command = sys.executable, "-m", "replicator", *arguments
            return subprocess.run(command, capture_output=True, text=True, check=False)

    def wait_for_doctor(
        self, findings: Collection[str], notices: Collection[str] = ()
    ) -> subprocess.CompletedProcess[str]:
        """Wait until ``doctor`` reports exactly these codes, and return its run for people."""

        def reported() -> bool:
            document = json.loads(self.run("doctor", "-o", "json").stdout)
            codes = [{one["code"] for one in document[key]} for key in ("items", "notices")]
            return codes == [set(findings), {"failover_off", *notices}]  # fjord has no pods.

        wait_for(reported, f"the findings {findings}", 50)
        return self.run("doctor")
