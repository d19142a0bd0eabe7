"""The lease store and leader takeover on a real API server."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest
import yaml

from clusters.errors import ClusterUnavailableError, LeaseConflictError
from clusters.lease.store import Contact, LeaseClaim
from replicator.address import parse_address
from replicator.reports.api.client import AgentClient
from testbed.agent_programs import agent_of, change_config, init
from testbed.agents import ACCOUNT
from testbed.kube.api import Api
from testbed.kube.control_plane import ControlPlane
from testbed.kube.ports import free_ports
from testbed.kube.processes import Program
from testbed.objects import change, offer

from .api_client import cluster_of
from .conftest import Planes

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.asyncio(loop_scope="session"),
    # The individual waits have shorter timeouts with better messages; this is only a backstop.
    pytest.mark.timeout(600, func_only=True),
]

LEASES = f"/apis/coordination.k8s.io/v1/namespaces/{ACCOUNT[0]}/leases"


async def test_a_lease_changes_by_compare_and_swap_only(planes: Planes, agent_account: str) -> None:
    assert agent_account == "/".join(ACCOUNT)
    name = "replicator-other"
    cluster = await cluster_of(planes["a"])
    one, other = cluster.lease(ACCOUNT[0], name), cluster.lease(ACCOUNT[0], name)
    assert await one.read() is None
    first = await one.write(LeaseClaim("one", 1, 15.0), None)
    assert await other.read() == first
    with pytest.raises(LeaseConflictError):
        await other.write(LeaseClaim("other", 2, 15.0), None)
    renewed = await one.write(LeaseClaim("one", 1, 15.0), first)
    assert renewed.renewals != first.renewals
    with pytest.raises(LeaseConflictError):
        await other.write(LeaseClaim("other", 2, 15.0), first)
    taken = await other.write(LeaseClaim("other", 2, 15.0), renewed)
    shown = (await planes["a"].admin.get(f"{LEASES}/{name}"))["spec"]
    assert (shown["holderIdentity"], shown["leaseTransitions"]) == ("other", 2)
    assert shown["leaseDurationSeconds"] == 15
    await planes["a"].admin.delete(f"{LEASES}/{name}")
    assert await one.read() is None
    with pytest.raises(LeaseConflictError):
        await other.write(LeaseClaim("other", 2, 15.0), taken)


async def test_the_leader_annotation_on_a_lease_is_ignored_if_outdated_or_malformed(
    planes: Planes, agent_account: str
):
    """Version 1.1 preserves the annotation when it acquires the Lease."""
    assert agent_account == "/".join(ACCOUNT)
    admin, path = planes["a"].admin, f"{LEASES}/replicator-other"
    lease = (await cluster_of(planes["a"])).lease(ACCOUNT[0], "replicator-other")
    await lease.write(LeaseClaim("one", 1, 15.0, Contact("pod", "127.0.0.1:1")), None)
    await admin.patch(path, {"spec": {"holderIdentity": "two"}})
    assert (await lease.read()).contact == Contact()
    await admin.patch(path, {"metadata": {"annotations": {"replicator.dev/leader": "["}}})
    assert (await lease.read()).contact == Contact()
    await admin.delete(path)


async def test_missing_lease_rbac_is_reported_with_the_verb_and_namespace(
    planes: Planes, agent_account: str, name: str
) -> None:
    assert agent_account == "/".join(ACCOUNT)
    cluster = await cluster_of(planes["a"])
    elsewhere = cluster.lease("kube-system", name)
    for call, verb in ((elsewhere.read, "get"), (lambda: elsewhere.write(CLAIM, None), "create")):
        with pytest.raises(ClusterUnavailableError) as caught:
            await call()
        assert caught.value.code == "api_forbidden"
        assert f"the verb {verb} on leases in the namespace kube-system" in caught.value.cure


CLAIM = LeaseClaim("one", 1, 15.0)


class LeaderAndStandby:
    """Two agents of one cluster, and an agent of another cluster that observes them."""

    def __init__(self, folder: Path, plane: ControlPlane) -> None:
        self.folder, self.plane = folder, plane
        self.agents: dict[str, Program] = {}
        self._operators: dict[str, int] = {}

    async def start(self, stack: AsyncExitStack) -> None:
        """Write the configurations and start all three agents."""
        names = ("one", "two", "watcher")
        ports = free_ports(9)
        peers = dict(zip(names, ports[:3], strict=True))
        self._operators = dict(zip(names, ports[3:6], strict=True))
        init(self.folder, {"one": peers["one"], "watcher": peers["watcher"]}, "e2e-lease")
        kubeconfig = str(await self.plane.service_account_kubeconfig(*ACCOUNT))
        for name, health in zip(names, ports[6:], strict=True):
            cluster = "watcher" if name == "watcher" else "one"
            config = self.folder / cluster / f"{name}.yaml"
            config.write_text((self.folder / cluster / "agent.yaml").read_text())
            self._configure(name, config, peers, kubeconfig)
            change_config(
                config,
                {
                    "listen": f"127.0.0.1:{peers[name]}",
                    "operator": f"127.0.0.1:{self._operators[name]}",
                    "health": f"127.0.0.1:{health}",
                    "state": f"state-{name}",
                },
            )
            probe = await stack.enter_async_context(Api(f"http://127.0.0.1:{health}"))
            self.agents[name] = agent_of(name, config, probe)
            stack.push_async_callback(self.agents[name].kill)
        await asyncio.gather(*(agent.start() for agent in self.agents.values()))

    def _configure(self, name: str, config: Path, peers: dict[str, int], kubeconfig: str) -> None:
        if name == "watcher":
            return
        change_config(
            config,
            {
                "source": {"kind": "kubernetes", "kubeconfig": kubeconfig, "export": "all"},
                "target": {"mode": "none"},
                "lease": {"enabled": True, "namespace": ACCOUNT[0]},
                "peers": [{"cluster": "watcher", "url": f"https://127.0.0.1:{peers['watcher']}"}],
            },
        )

    async def role(self, name: str) -> str:
        """``leader`` or ``standby``; "" when it does not answer."""
        client = AgentClient(parse_address(f"127.0.0.1:{self._operators[name]}"))
        with contextlib.suppress(Exception):
            status = await asyncio.to_thread(client.status)
            return str(status["agent"]["role"])
        return ""

    async def wait_for_leader(self) -> str:
        """Wait until exactly one of the two leads."""
        for _ in range(600):
            roles = {name: await self.role(name) for name in ("one", "two")}
            leading = [name for name, role in roles.items() if role == "leader"]
            if len(leading) == 1:
                return leading[0]
            await asyncio.sleep(0.05)
        pytest.fail("no single leader was elected")

    def seen(self, service: str) -> list[str]:
        """Return the addresses of a service that the observing agent has written."""
        found = []
        for path in (self.folder / "watcher").glob("target/*/*.yaml"):
            with contextlib.suppress(FileNotFoundError):
                document = yaml.safe_load(path.read_text())
                labels = document["metadata"]["labels"]
                if labels["multicluster.kubernetes.io/service-name"] == service:
                    found += [a for e in document["endpoints"] for a in e["addresses"]]
        return sorted(found)

    async def expect(self, service: str, *addresses: str) -> None:
        """Wait until the observing agent has written exactly these addresses."""
        for _ in range(1200):
            if self.seen(service) == sorted(addresses):
                return
            await asyncio.sleep(0.05)
        pytest.fail(f"the watcher has {self.seen(service)} of {service}, not {addresses}")


@asynccontextmanager
async def leader_and_standby(folder: Path, plane: ControlPlane) -> AsyncIterator[LeaderAndStandby]:
    async with AsyncExitStack() as stack:
        made = LeaderAndStandby(folder, plane)
        await made.start(stack)
        yield made


async def test_the_standby_takes_over_when_the_leader_is_killed_or_stopped(
    planes: Planes, agent_account: str, run_folder: Path, name: str
) -> None:
    assert agent_account == "/".join(ACCOUNT)
    plane = planes["a"]
    await offer(plane.admin, name, {"10.1.30.1": True})
    async with leader_and_standby(run_folder / "lease", plane) as replicas:
        await replicas.expect(name, "10.1.30.1")
        first = await replicas.wait_for_leader()
        second = "two" if first == "one" else "one"
        assert await replicas.role(second) == "standby"

        await replicas.agents[first].kill()
        await change(plane.admin, name, {"10.1.30.1": True, "10.1.30.2": True})
        await replicas.expect(name, "10.1.30.1", "10.1.30.2")
        lease = f"{LEASES}/replicator-one"
        transitions = (await plane.admin.get(lease))["spec"]["leaseTransitions"]

        await replicas.agents[first].start()
        assert await replicas.role(first) == "standby"
        assert await replicas.agents[second].stop() == 0
        assert await replicas.wait_for_leader() == first
        await change(plane.admin, name, {"10.1.30.2": True})
        await replicas.expect(name, "10.1.30.2")
        spec = (await plane.admin.get(lease))["spec"]
        assert spec["leaseTransitions"] > transitions
