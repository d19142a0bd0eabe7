"""Faults to inject into an :class:`AgentHarness` that runs fjord-a and mesa-a."""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import Any

import yaml

from clusters.base import ClusterHealth, ResourceHealth
from clusters.kubernetes.api_errors import silent
from clusters.kubernetes.objects import ENDPOINT_SLICES
from replicator.errors import JournalError
from replicator.failover.probing.prober import Scope
from replicator.failover.probing.reachability import Result
from replicator.gossip.origins.elements import kind_of
from replicator.gossip.origins.schema import EXPORT
from replicator.gossip.transport.certificate_authority import create_ca, issue, save_pair
from testbed.virtual.agent_harness import AgentHarness
from testbed.virtual.probe_dialer import ProbeDialer

Fault = Callable[[AgentHarness], Awaitable[None]]


async def no_fault(_: AgentHarness) -> None:
    """Inject no fault."""


async def peer_killed(agents: AgentHarness) -> None:
    """Mesa's agent is killed."""
    await agents.kill("mesa-a")


def probes_return(agents: AgentHarness, result: Result) -> None:
    """Enable fjord's probes with a dialer that opens no connection."""
    prober = agents["fjord-a"].failover.prober
    prober._dial, prober._scope = ProbeDialer(waits=False).fail(result=result), Scope


async def pod_network_cut(agents: AgentHarness) -> None:
    """Mesa's pods stop responding. It alone has `pay`, and `mail`, whose pod is not ready."""
    source = agents.folder / "mesa" / "source"
    for name, number, ready in (("pay", 1, True), ("mail", 2, False)):
        document = yaml.safe_load((source / "cart-aa1.yaml").read_text().replace("cart", name))
        document["endpoints"] = [
            {"addresses": [f"10.41.0.{number}"], "conditions": {"ready": ready}}
        ]
        (source / f"{name}.yaml").write_text(yaml.safe_dump(document))
    probes_return(agents, Result.ACCEPTED)
    await agents.clock.sleep(15)
    probes_return(agents, Result.TIMEOUT)


async def zone_cut(agents: AgentHarness) -> None:
    """Mesa runs `pay` in zones a and b, and the pod in zone a stops responding."""
    source = agents.folder / "mesa" / "source"
    document = yaml.safe_load((source / "cart-aa1.yaml").read_text().replace("cart", "pay"))
    document["endpoints"] = [
        {"addresses": ["10.41.0.1"], "zone": "mesa-1a"},
        {"addresses": ["10.41.0.2"], "zone": "mesa-1b"},
    ]
    (source / "pay.yaml").write_text(yaml.safe_dump(document))
    probes_return(agents, Result.ACCEPTED)
    await agents.clock.sleep(15)
    dial = ProbeDialer(waits=False).fail(lambda probe: probe.address == "10.41.0.1")
    agents["fjord-a"].failover.prober._dial = dial


async def unwritable_target(agents: AgentHarness) -> None:
    """Fjord's target directory becomes unwritable."""
    target = agents["fjord-a"].local.target
    assert target is not None
    folder = agents.folder / "fjord" / "target"
    folder.rename(folder.with_name("gone"))
    folder.write_text("a file where the folder was")


async def failing_watch(agents: AgentHarness) -> None:
    """Fjord's source reports what the Kubernetes backend does behind a stuck proxy."""
    since, source = agents.clock.monotonic(), agents["fjord-a"].local.source

    def health() -> ClusterHealth:
        age = agents.clock.monotonic() - since
        error = str(silent(ENDPOINT_SLICES, age))
        resource = ResourceHealth("endpointslices", synced=True, error=error, outdated_seconds=age)
        return ClusterHealth((resource,))

    source.health = health


async def expiring_certificate(agents: AgentHarness) -> None:
    """Fjord's one-hour certificate has five minutes left."""
    agents.renew("fjord", days=1 / 360)
    assert agents["fjord-a"].tls.check()


async def clock_skew(agents: AgentHarness) -> None:
    """Mesa's clock jumps one minute ahead."""
    agents.clocks["mesa-a"].began_ns += 60 * 10**9


async def slow_agent(agents: AgentHarness) -> None:
    """Fjord's agent is starved of CPU."""

    async def throttle() -> None:
        while True:
            agents.freeze("fjord-a")
            await agents.clock.sleep(6)
            agents.thaw("fjord-a")
            await agents.clock.sleep(0.2)

    agents.tasks.append(asyncio.create_task(throttle()))


async def full_disk(agents: AgentHarness) -> None:
    """Fjord's journal rejects every write."""

    async def refuse(_: Any) -> float:
        raise JournalError("no room", code="journal_full")

    agents["fjord-a"].journal.persist_own = refuse  # type: ignore[method-assign]


async def corrupt_replica(agents: AgentHarness) -> None:
    """Fjord's replica of mesa is corrupted in memory."""
    elements = agents["fjord-a"].agent.replica.remotes["mesa"].elements
    lost = next(element for element, _, _ in elements.live() if kind_of(element) == EXPORT)
    elements._set(lost, None)


async def peer_frozen(agents: AgentHarness) -> None:
    """Mesa's agent hangs."""
    agents.freeze("mesa-a")


async def invalid_manifest(agents: AgentHarness) -> None:
    """Fjord's source gets an invalid manifest."""
    (agents.folder / "fjord" / "source" / "broken.yaml").write_text("kind: Service\n  bad: [\n")


async def untrusted_certificate(agents: AgentHarness) -> None:
    """Fjord gets a certificate from an untrusted CA."""
    untrusted = create_ca("prod", agents.now)
    pair = issue(untrusted, "fjord", ["127.0.0.1"], agents.now + timedelta(minutes=1))
    _replace(agents, "fjord-a", "tls.crt", "tls.key")
    save_pair(pair, untrusted, agents.folder / "strange")
    for name in ("tls.crt", "tls.key"):
        (agents.folder / "strange" / name).rename(agents.folder / "fjord-a" / name)
    agents["fjord-a"].tls.check()


async def peer_returns_empty(agents: AgentHarness) -> None:
    """Mesa goes stale and then returns without endpoints."""
    agents.freeze("mesa-a")
    await agents.clock.sleep(70)
    agents.export("mesa")
    agents.thaw("mesa-a")
    await agents.clock.sleep(3)


async def missing_source(agents: AgentHarness) -> None:
    """Fjord's source directory disappears."""
    folder = agents.folder / "fjord" / "source"
    folder.rename(folder.with_name("elsewhere"))


def _replace(agents: AgentHarness, agent: str, *names: str) -> None:
    for name in names:
        (agents.folder / agent / name).unlink()
