"""Ways to break an installation: each happens to whole agents of :mod:`takeover_bed`."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import Any

import yaml

from clusters.base import ClusterHealth, ResourceHealth
from clusters.kubernetes.api_errors import silent
from clusters.kubernetes.objects import ENDPOINT_SLICES
from replicator.errors import JournalError
from replicator.origins.elements import kind_of
from replicator.origins.schema import EXPORT
from replicator.probing.prober import Scope
from replicator.probing.reachability import Result
from replicator.transport.certificate_authority import create_ca, issue, save_pair
from tests.integration.takeover_bed import Bed

Fault = Callable[[Bed], Awaitable[None]]


async def nothing(_: Bed) -> None:
    """All stays well."""


async def lost(bed: Bed) -> None:
    """A region is gone."""
    await bed.kill("mesa-a")


def probes_return(bed: Bed, result: Result) -> None:
    """Enable fjord's probes with a dialer that opens no connection."""

    async def dial(*_: object) -> tuple[Result, float]:
        return result, 0.01

    prober = bed.agent("fjord-a").failover.prober
    prober._dial, prober._scope = dial, Scope


async def pod_network_cut(bed: Bed) -> None:
    """Mesa's pods stop responding. It alone has `pay`, and `mail`, whose pod is not ready."""
    source = bed.folder / "mesa" / "source"
    for name, number, ready in (("pay", 1, True), ("mail", 2, False)):
        document = yaml.safe_load((source / "cart-aa1.yaml").read_text().replace("cart", name))
        document["endpoints"] = [
            {"addresses": [f"10.41.0.{number}"], "conditions": {"ready": ready}}
        ]
        (source / f"{name}.yaml").write_text(yaml.safe_dump(document))
    probes_return(bed, Result.ACCEPTED)
    await bed.clock.sleep(15)
    probes_return(bed, Result.TIMEOUT)


async def zone_cut(bed: Bed) -> None:
    """Mesa runs `pay` in zones a and b, and the pod in zone a stops responding."""
    source = bed.folder / "mesa" / "source"
    document = yaml.safe_load((source / "cart-aa1.yaml").read_text().replace("cart", "pay"))
    document["endpoints"] = [
        {"addresses": ["10.41.0.1"], "zone": "mesa-1a"},
        {"addresses": ["10.41.0.2"], "zone": "mesa-1b"},
    ]
    (source / "pay.yaml").write_text(yaml.safe_dump(document))
    probes_return(bed, Result.ACCEPTED)
    await bed.clock.sleep(15)

    async def dial(address: str, *_: object) -> tuple[Result, float]:
        return Result.TIMEOUT if address == "10.41.0.1" else Result.ACCEPTED, 0.01

    bed.agent("fjord-a").failover.prober._dial = dial


async def unwritable(bed: Bed) -> None:
    """The target folder takes no more files."""
    target = bed.agent("fjord-a").local.target
    assert target is not None
    folder = bed.folder / "fjord" / "target"
    folder.rename(folder.with_name("gone"))
    folder.write_text("a file where the folder was")


async def failing_watch(bed: Bed) -> None:
    """Fjord's source reports what the Kubernetes backend does behind a stuck proxy."""
    since, source = bed.clock.monotonic(), bed.agent("fjord-a").local.source

    def health() -> ClusterHealth:
        age = bed.clock.monotonic() - since
        error = str(silent(ENDPOINT_SLICES, age))
        resource = ResourceHealth("endpointslices", synced=True, error=error, outdated_seconds=age)
        return ClusterHealth((resource,))

    source.health = health


async def old_certificate(bed: Bed) -> None:
    """Nobody renewed the certificate: of its hour five minutes are left."""
    bed.renew("fjord", days=1 / 360)
    assert bed.agent("fjord-a").tls.check()


async def wrong_clock(bed: Bed) -> None:
    """Somebody sets a clock a minute ahead."""
    bed.clocks["mesa-a"].began_ns += 60 * 10**9


async def slow_agent(bed: Bed) -> None:
    """A process gets hardly any time."""

    async def throttle() -> None:
        while True:
            bed.freeze("fjord-a")
            await bed.clock.sleep(6)
            bed.thaw("fjord-a")
            await bed.clock.sleep(0.2)

    bed.tasks.append(asyncio.create_task(throttle()))


async def full_disk(bed: Bed) -> None:
    """Nothing more can be stored."""

    async def refuse(_: Any) -> float:
        raise JournalError("no room", code="journal_full")

    bed.agent("fjord-a").journal.persist_own = refuse  # type: ignore[method-assign]


async def wrong_state(bed: Bed) -> None:
    """What is held of a cluster is not what it signed: memory went bad."""
    elements = bed.agent("fjord-a").agent.replica.remotes["mesa"].elements
    lost = next(element for element, _, _ in elements.live() if kind_of(element) == EXPORT)
    elements._set(lost, None)


async def frozen(bed: Bed) -> None:
    """A process hangs."""
    bed.freeze("mesa-a")


async def broken_source(bed: Bed) -> None:
    """Somebody makes a mistake in a manifest."""
    (bed.folder / "fjord" / "source" / "broken.yaml").write_text("kind: Service\n  bad: [\n")


async def strange_certificate(bed: Bed) -> None:
    """The new certificate is of another authority."""
    stranger = create_ca("prod", bed.now)
    pair = issue(stranger, "fjord", ["127.0.0.1"], bed.now + timedelta(minutes=1))
    _replace(bed, "fjord-a", "tls.crt", "tls.key")
    save_pair(pair, stranger, bed.folder / "strange")
    for name in ("tls.crt", "tls.key"):
        (bed.folder / "strange" / name).rename(bed.folder / "fjord-a" / name)
    bed.agent("fjord-a").tls.check()


async def back_and_empty(bed: Bed) -> None:
    """A region is silent for a while, and then says that it has no endpoints."""
    bed.freeze("mesa-a")
    await bed.clock.sleep(70)
    bed.write("mesa")
    bed.thaw("mesa-a")
    await bed.clock.sleep(3)


async def lost_source(bed: Bed) -> None:
    """The folder of manifests is gone."""
    folder = bed.folder / "fjord" / "source"
    folder.rename(folder.with_name("elsewhere"))


def _replace(bed: Bed, agent: str, *names: str) -> None:
    for name in names:
        (bed.folder / agent / name).unlink()
