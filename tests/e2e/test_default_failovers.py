"""Real agents with the configuration that ``init`` writes, in a namespace without a route out."""

import os
import subprocess
import sys
import time
from contextlib import ExitStack, suppress

import pytest
import yaml

from testbed.lone_node import Namespace, missing
from testbed.virtual.agent_harness import manifest
from testbed.waiting import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.kernel, pytest.mark.timeout(300)]
CLI = sys.executable, "-m", "replicator"
HOST, WEST, NORTH = "192.0.2.1", "192.0.2.2", "192.0.2.3"
PORTS = {"east": 7443, "west": 7444, "north": 7445}


class Machines:
    """West and north each run a server of shop/cart."""

    def __init__(self, stack, mesh):
        self.mesh, self.agents, self.servers = mesh, {}, {}
        self.namespace = namespace = Namespace(stack)
        namespace.ip(
            "link set lo up", *(f"address add {ip}/32 dev lo" for ip in (HOST, WEST, NORTH))
        )
        clusters = [f"--cluster={name}={HOST}:{port}" for name, port in PORTS.items()]
        subprocess.run([*CLI, "init", mesh, "--clusterset=prod", *clusters], check=True)
        for name, address in (("west", WEST), ("north", NORTH)):
            self.publish(name, "cart", address)
            server = self.servers[name] = namespace.socket(address)
            server.bind((address, 8080))
            server.listen(4096)
        environment = os.environ | {"REPLICATOR_STALE_AFTER": "10s"}  # Only to save time.
        for name in PORTS:
            command = [*CLI, "agent", f"--config={mesh / name}/agent.yaml"]
            with namespace.entered():
                self.agents[name] = stack.enter_context(subprocess.Popen(command, env=environment))
            stack.callback(self.agents[name].kill)
        wait_for(lambda: self.ready() == {WEST, NORTH}, "both servers to be ready", 120)

    def publish(self, cluster, service, address):
        text = manifest(address, name=service, service=service)
        (self.mesh / cluster / "source" / f"{service}.yaml").write_text(text)

    def are_probed(self):
        with self.namespace.entered():
            done = subprocess.run([*CLI, "status"], capture_output=True, text=True, check=False)
        return sum(line.endswith(" reachable") for line in done.stdout.splitlines()) == 2

    def stay_with(self, addresses, seconds):
        for _ in range(seconds):
            time.sleep(1)
            assert self.ready() == addresses

    def ready(self):
        """Return the ready addresses of shop/cart in east's files."""
        addresses = set()
        for path in (self.mesh / "east/target").rglob("*.yaml"):
            with suppress(FileNotFoundError):
                document = yaml.safe_load(path.read_text())
                if (
                    document["metadata"]["labels"]["multicluster.kubernetes.io/service-name"]
                    == "cart"
                ):
                    ready = (
                        entry for entry in document["endpoints"] if entry["conditions"]["ready"]
                    )
                    addresses.update(entry["addresses"][0] for entry in ready)
        return addresses


@pytest.fixture
def machines(tmp_path):
    if reason := missing():
        pytest.skip(reason)
    with ExitStack() as stack:
        yield Machines(stack, tmp_path / "mesh")


def test_clients_leave_a_server_that_stops(machines):
    wait_for(machines.are_probed, "probes to reach both servers", 60)
    machines.servers["west"].close()
    wait_for(lambda: machines.ready() == {NORTH}, "a failover", 60)


def test_clients_do_not_reach_the_service_that_took_a_stale_clusters_address(machines):
    wait_for(machines.are_probed, "probes to reach both servers", 60)
    machines.agents["west"].kill()
    machines.stay_with({WEST, NORTH}, seconds=15)
    machines.namespace.nft(
        "table ip dark { chain input { type filter hook input priority 0; "
        f"ip daddr {WEST} tcp dport 8080 drop; }}; }}"
    )
    wait_for(lambda: machines.ready() == {NORTH}, "clients to leave west", 60)
    machines.stay_with({NORTH}, seconds=15)
    machines.publish("north", "payroll", WEST)
    machines.namespace.nft("delete table ip dark")
    machines.stay_with({NORTH}, seconds=30)  # Longer than the recovery delay.
