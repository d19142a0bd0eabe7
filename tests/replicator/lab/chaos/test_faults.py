"""Each fault, done to processes that do nothing: it is there, and it is gone afterwards."""

from __future__ import annotations

import asyncio
import json
import resource
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path

import pytest
from cryptography.x509 import load_pem_x509_certificate

from clusters.clock import SystemClock
from replicator.lab.chaos.faults import FAULTS, Victims
from replicator.lab.chaos.folders import Target, manifest
from replicator.lab.chaos.ledger import Element, Ledger
from replicator.lab.chaos.pod_network import PodNetwork
from replicator.lab.chaos.script import Fault, Kind, parse
from replicator.lab.chaos.skewed_clock import SetClock, set_clock

SCRIPT = b"regions: [us-east-1, eu-west-1]\nfaults: [{fault: kill, region: us-east-1}]"
HERE = "us-east-1"


class Hurried(SystemClock):
    """Waits for nothing."""

    async def sleep(self, seconds: float) -> None:
        """Let others run."""
        del seconds
        await asyncio.sleep(0)


class Puppets(Victims):
    """Processes that wait to be ended, where agents would be."""

    def program(self, region: str) -> Sequence[str]:
        """A shell that becomes one that sleeps."""
        del region
        return ("sh", "-c", "exec sleep 60")


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[Puppets]:
    made = Puppets(tmp_path, parse(SCRIPT, "test"), Hurried())
    await made.start(made.now())
    yield made
    made.kill()
    await made.stop()


def fault(kind: Kind, by: str | None = None, to: str | None = None) -> Fault:
    return Fault.model_validate({"fault": kind, "region": HERE, "by": by, "to": to})


def state(pid: int) -> str:
    """What the system says of a process: S sleeps, T is stopped."""
    return (Path("/proc") / str(pid) / "stat").read_text().rpartition(") ")[2][0]


async def until(holds: Callable[[], bool]) -> None:
    async with asyncio.timeout(10):
        while not holds():  # noqa: ASYNC110 - the system tells nobody
            await asyncio.sleep(0.001)


async def becomes(pid: int, wanted: str) -> None:
    await until(lambda: state(pid) == wanted)


def test_each_kind_of_fault_can_be_done_and_is_told() -> None:
    assert set(FAULTS) == set(Kind)
    assert all(kind.description.endswith(".") for kind in Kind)


async def test_a_killed_agent_is_another_process_afterwards_and_keeps_its_state(
    world: Puppets, tmp_path: Path
) -> None:
    kept = tmp_path / HERE / "state" / "own.db"
    kept.parent.mkdir()
    kept.touch()
    before = world.pid(HERE)
    async with world.broken(fault(Kind.KILL)):
        assert not (Path("/proc") / str(before)).exists()
        assert "us-east-1 does not respond" in (await world.look())[HERE].troubles
        assert world.pid(HERE) == before  # not started again while it is to be dead
    assert world.pid(HERE) != before
    assert kept.exists()
    async with world.broken(fault(Kind.STATE_LOST)):
        assert not kept.parent.exists()


async def test_an_agent_that_ends_by_itself_is_started_again(world: Puppets) -> None:
    before = world.pid(HERE)
    world._processes[HERE].kill()
    await world._processes[HERE].wait()
    await world.look()
    assert world.pid(HERE) != before


async def test_a_stopped_agent_goes_on_also_when_the_run_is_cancelled(world: Puppets) -> None:
    pid = world.pid(HERE)

    async def broken() -> None:
        async with world.broken(fault(Kind.STOP)):
            await asyncio.Event().wait()

    run = asyncio.create_task(broken())
    await becomes(pid, "T")
    run.cancel()
    await becomes(pid, "S")


async def test_a_throttled_agent_is_stopped_again_and_again_until_the_end(world: Puppets) -> None:
    pid = world.pid(HERE)
    async with world.broken(fault(Kind.THROTTLE)):
        for wanted in "TST":
            await becomes(pid, wanted)
    await becomes(pid, "S")


@pytest.mark.parametrize(
    ("kind", "what"),
    [(Kind.DISK_FULL, resource.RLIMIT_FSIZE), (Kind.NO_MEMORY, resource.RLIMIT_AS)],
)
async def test_a_limit_holds_as_long_as_the_fault(world: Puppets, kind: Kind, what: int) -> None:
    before = resource.prlimit(world.pid(HERE), what)
    async with world.broken(fault(kind)):
        soft, hard = resource.prlimit(world.pid(HERE), what)
        assert 0 < soft < 1 << 34
        assert hard == before[1]
    assert resource.prlimit(world.pid(HERE), what) == before


async def test_a_certificate_ends_and_a_new_one_comes(world: Puppets, tmp_path: Path) -> None:
    def left() -> float:
        data = (tmp_path / HERE / "tls.crt").read_bytes()
        ends = load_pem_x509_certificate(data).not_valid_after_utc
        return (ends - world.now()).total_seconds()

    async with world.broken(fault(Kind.CERTIFICATE_ENDED)):
        assert left() < 11  # a hurried clock did not wait for its end
    assert left() > 300 * 86400


async def test_a_second_writer_has_the_name_and_the_source_but_ports_and_state_of_its_own(
    world: Puppets, tmp_path: Path
) -> None:
    async with world.broken(fault(Kind.SECOND_WRITER)):
        own, twin = (
            json.loads((tmp_path / HERE / f"{name}.yaml").read_text()) for name in ("agent", "twin")
        )
    different = {key for key in own if own[key] != twin[key]}
    assert different == {"listen", "operator", "state"}


@pytest.mark.parametrize(
    "kind", [Kind.CUT, Kind.ONE_WAY_CUT, Kind.DELAY, Kind.STUTTER, Kind.WRONG_ADDRESS]
)
async def test_links_are_as_before_after_each_fault_of_links(world: Puppets, kind: Kind) -> None:
    def links() -> list[tuple[object, ...]]:
        found = world.relays._relays.values()
        return [(relay._is_cut, relay._delay, relay.target) for relay in found]

    before = links()
    async with world.broken(fault(kind, "300ms", "eu-west-1")):
        await until(lambda: links() != before)
    assert links() == before


@pytest.mark.parametrize("kind", [Kind.REGION_DARK, Kind.POD_NETWORK_CUT, Kind.CUT])
async def test_only_data_path_faults_make_probes_fail(world, kind):
    async def probes():
        found = set()
        for here, there in (world.regions, world.regions[::-1]):
            address = Ledger(world.regions).source(there)["shop-0"][0]
            result, _ = await PodNetwork(world.home(here), Hurried()).dial(address, 8080, 1)
            found.add(result)
        return found

    async with world.broken(fault(kind)):
        assert await probes() == {"accepted" if kind is Kind.CUT else "timeout"}
    assert await probes() == {"accepted"}


def test_a_clock_is_set_ahead_gains_and_is_right_again(tmp_path: Path) -> None:
    path = tmp_path / "clock.json"

    def ahead() -> float:
        return (SetClock(path).wall_ns() - SystemClock().wall_ns()) / 1e9

    assert ahead() == pytest.approx(0, abs=1)
    set_clock(path, 3600.0)
    assert ahead() == pytest.approx(3600, abs=1)
    set_clock(path, 0.0, 1e9)
    assert ahead() > 3600
    set_clock(path, 0.0)
    assert ahead() == pytest.approx(0, abs=1)


def test_what_clients_get_is_read_from_the_slices_in_the_target(tmp_path: Path) -> None:
    target = Target(tmp_path)
    assert target.shown() == ()
    document = json.loads(manifest("shop-1", ["10.1.0.1", "10.1.0.2"]))
    document["metadata"]["labels"] |= {
        "multicluster.kubernetes.io/source-cluster": HERE,
        "multicluster.kubernetes.io/service-name": "shop-1",
    }
    path = tmp_path / "chaos" / "one.yaml"
    path.parent.mkdir()
    path.write_text(json.dumps(document))
    shown = (Element(HERE, "shop-1", "10.1.0.1"), Element(HERE, "shop-1", "10.1.0.2"))
    assert target.shown() == target.shown() == shown
    path.unlink()
    assert target.shown() == ()
