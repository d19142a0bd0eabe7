"""Chaos runs against etcd, with fake JSON gateways in front of one shared store.

``tests/e2e/test_etcd.py`` checks the same behaviour on real members.
"""

import asyncio
import json
from base64 import b64decode, b64encode
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from clusters.runtime.clock import SystemClock
from replicator.lab.chaos.etcd import Etcd
from replicator.lab.chaos.ledger import Element
from replicator.lab.chaos.run import View
from replicator.lab.chaos.script import Fault, Kind, parse
from testbed.waiting import eventually
from tests.replicator.cli.command import run

SCRIPT = b"regions: [us-east-1, eu-west-1]\nfaults: [{fault: kill, region: us-east-1}]"
HERE, THERE = "us-east-1", "eu-west-1"


class FakeEtcd(Etcd):
    """All members share one store. A region in ``silent`` answers every request with 503."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, parse(SCRIPT, "test"), SystemClock())
        self.keys: set[str] = set()
        self.members = {str(number): self.url(one) for number, one in enumerate(self.regions)}
        self.silent: set[str] = set()
        self._runners: list[web.AppRunner] = []

    def program(self, region: str) -> Sequence[str]:
        del region
        return ("sh", "-c", "exec sleep 60")

    async def serve(self) -> None:
        for region in self.regions:
            app = web.Application()
            app.router.add_post("/v3/{what:.+}", partial(self._answer, region))
            runner = web.AppRunner(app)
            await runner.setup()
            self._runners.append(runner)
            address = self._operator[region]
            await web.TCPSite(runner, address.host, address.port, reuse_address=True).start()

    async def end(self) -> None:
        self.kill()
        await self.stop()
        for runner in self._runners:
            await runner.cleanup()

    async def _answer(self, region: str, request: web.Request) -> web.Response:
        if region in self.silent:
            return web.json_response({"message": "etcdserver: no leader"}, status=503)
        return web.json_response(self._result(request.match_info["what"], await request.json()))

    def _result(self, what: str, body: Mapping[str, Any]) -> dict[str, Any]:
        if what == "cluster/member/list":
            return {"members": [{"ID": n, "peerURLs": [url]} for n, url in self.members.items()]}
        if what == "cluster/member/remove":
            del self.members[body["ID"]]
            return {}
        if what == "cluster/member/add":
            self.members["new"] = body["peerURLs"][0]
            return {}
        begin = b64decode(body["key"]).decode()
        end = b64decode(body["range_end"]).decode() if "range_end" in body else f"{begin}\0"
        if what == "kv/put":
            self.keys.add(begin)
            return {}
        found = sorted(key for key in self.keys if begin <= key < end)
        if what == "kv/deleterange":
            self.keys.difference_update(found)
            return {"deleted": str(len(found))}
        assert what == "kv/range"
        return {"kvs": [{"key": b64encode(key.encode()).decode()} for key in found]}


@pytest.fixture
async def etcd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[FakeEtcd]:
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "etcd").touch(mode=0o755)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    made = FakeEtcd(tmp_path / "world")
    await made.serve()
    await made.start(made.now())
    yield made
    await made.end()


async def wait_for_view(etcd: FakeEtcd, region: str, holds: Callable[[View], bool]) -> View:
    views = await eventually(etcd.look, lambda views: holds(views[region]))
    return views[region]


@pytest.mark.linux("listening on a reserved port")
async def test_each_region_reads_the_endpoints_written_by_the_others(
    etcd: FakeEtcd,
) -> None:
    etcd.state(HERE, "shop-1", ["10.1.0.1", "10.1.0.2"])
    both = tuple(Element(HERE, "shop-1", f"10.1.0.{number}") for number in (1, 2))
    await wait_for_view(etcd, THERE, lambda view: view.shown == both)
    etcd.state(HERE, "shop-1", ["10.1.0.2"])
    await wait_for_view(etcd, THERE, lambda view: view.shown == both[1:])
    assert (await etcd.look())[HERE].shown == ()


@pytest.mark.linux("listening on a reserved port")
async def test_an_unavailable_member_reports_outages_until_it_recovers(etcd: FakeEtcd) -> None:
    etcd.silent.add(THERE)
    began = etcd.clock.monotonic()
    view = await wait_for_view(etcd, THERE, lambda view: len(view.outages) == 3)
    assert view.shown is None
    assert view.troubles == (
        "eu-west-1: reads are unavailable",
        "eu-west-1: stale reads are unavailable",
        "eu-west-1: writes are unavailable",
    )
    assert all(began <= since <= etcd.clock.monotonic() for since in view.outages.values())
    etcd.silent.clear()
    await wait_for_view(etcd, THERE, lambda view: view == View((), ()))


@pytest.mark.linux("listening on a reserved port")
async def test_a_member_that_lost_its_data_rejoins_as_a_new_member(
    etcd: FakeEtcd, tmp_path: Path
) -> None:
    (tmp_path / "world" / HERE / "state").mkdir()
    async with etcd.broken(Fault(fault=Kind.STATE_LOST, region=HERE)):
        assert set(etcd.members) == {"0", "1"}
    assert set(etcd.members) == {"1", "new"}
    document = json.loads((tmp_path / "world" / HERE / "agent.yaml").read_text())
    assert document["initial-cluster-state"] == "existing"


@pytest.mark.linux("listening on a reserved port")
async def test_a_lost_region_has_its_member_and_keys_removed(
    etcd: FakeEtcd,
) -> None:
    etcd.state(HERE, "shop-1", ["10.1.0.1"])
    await wait_for_view(etcd, THERE, lambda view: bool(view.shown))
    etcd._writers[0].cancel()
    async with etcd.broken(Fault(fault=Kind.REGION_LOST, region=HERE)):
        pass
    assert (set(etcd.members), etcd.keys, set(await etcd.look())) == ({"1"}, set(), {THERE})


@pytest.mark.linux("listening on a reserved port")
async def test_members_reach_each_other_through_the_relay_between_them(etcd: FakeEtcd) -> None:
    async def greet(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"member")
        writer.close()

    port = etcd._listen[THERE]
    server = await asyncio.start_server(greet, "127.0.0.1", port, reuse_address=True)
    proxy = etcd._proxies[HERE].sockets[0].getsockname()
    reader, writer = await asyncio.open_connection(*proxy)
    writer.write(f"CONNECT {etcd.hosts(THERE)[0]}:2380 HTTP/1.1\r\n\r\n".encode())
    assert await reader.read(99) == b"HTTP/1.1 200 OK\r\n\r\n"
    assert len(etcd.relays._relays[HERE, THERE].connections) == 1
    assert await reader.read(99) == b"member"
    writer.close()
    server.close()


def test_a_script_with_only_unsupported_faults_exits_2_with_the_reason(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    script = tmp_path / "clock.yaml"
    script.write_text("faults: [{fault: clock-step, region: us-east-1, by: 1h}]")
    done = run(capsys, "chaos", script, "--victim", "etcd")
    assert done.status == 2
    assert "skipped: clock-step us-east-1 by 1h for 10s; etcd's clock cannot be skewed" in done.err


def test_a_missing_etcd_binary_exits_2_with_an_install_hint(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    done = run(capsys, "chaos", "--victim", "etcd")
    assert done.status == 2
    assert "etcd was not found on PATH; install it (Debian: etcd-server)" in done.err
