"""The acts and the playground in virtual time, with routes that fail as real agents do not."""

import asyncio
import io
import re
from pathlib import Path

import pytest

from replicator.errors import CheckFailedError
from replicator.lab.demo.network import Pod
from replicator.lab.demo.playground import Playground
from replicator.lab.demo.screen import Screen
from replicator.lab.demo.stage import Plan, Stage
from replicator.lab.demo.story import Story
from tests.support.clock import FakeClock

HOME, BACKUP, THIRD = REGIONS = ("us-east-1", "us-west-2", "eu-west-1")
DETECTION_SECONDS = 2.0


class ScriptedWorld:
    regions = REGIONS
    operator = Path("/a demo/operator")

    def __init__(self, clock, defect=""):
        self.clock, self.defect = clock, defect
        self.stopped, self.unready, self.cut, self.excluded = [], [], [], set()
        self.diverged = False

    def address(self, _):
        return "127.0.0.1:7480"

    def check_alive(self):
        pass

    async def everyone(self):
        return {name: {"digest": name if self.diverged else "same"} for name in REGIONS}

    async def set_stopped(self, places):
        self.stopped = places
        await self.clock.sleep(1.0)
        self.unready = places

    def set_cut(self, places):
        self.cut = places
        if not places:
            self.diverged = self.defect == "replicas stay apart"
        if self.defect != ("outage is missed" if places else "recovery is missed"):
            self.clock.call_later(DETECTION_SECONDS, lambda: setattr(self, "excluded", {*places}))

    async def add_pods(self, _):
        self.diverged = True

    async def drain(self, region):
        if self.defect == "drain drops requests":
            self.stopped = [*self.stopped, region]
        await self.clock.sleep(0.3)
        if self.defect != "drain is ignored":
            self.excluded = {region}

    def endpoints(self, region, *, local=True, remote=True):
        usable = [region] if local and region not in self.unready else []
        if remote and self.defect != "no remote endpoints":
            usable += [one for one in (BACKUP, THIRD) if one not in self.excluded]
        return [Pod("cart", one, f"{one}a", "") for one in usable[:1]]

    async def get(self, region, pod):
        if pod.region != region and pod.region in self.cut:
            return await self.clock.sleep(1.0)
        return None if pod.region in self.stopped else pod.region


class Terminal(io.StringIO):
    def isatty(self):
        return True


def stage_of(out, defect="", picture=None):
    clock = FakeClock()
    plan = Plan(10, len(REGIONS), 1, wan=False, keep=False, picture=picture)
    return Stage(plan, clock, Screen(out), ScriptedWorld(clock, defect))


async def play(stage):
    running = asyncio.ensure_future(Story(stage).run())
    while not running.done():
        await stage.clock.run_for(1.0)
    running.result()


async def test_demo_reports_the_duration_and_failed_requests_of_each_act(tmp_path):
    out = io.StringIO()
    await play(stage_of(out, picture=tmp_path / "demo.svg"))
    lines = out.getvalue().splitlines()
    results = [[float(n) for n in re.findall(r" ([\d.]+) ", line)] for line in lines[-7:-3]]
    expected = [[1.0, 10], [DETECTION_SECONDS, 20], [0.0], [0.3, 0]]
    assert results == [pytest.approx(one, rel=0.11, abs=0.11) for one in expected]
    assert "replicator demo --keep" in lines[-2]
    rows = {line[:15].strip(): line[15:] for line in lines}
    assert re.match(r"V+x+O+x+I+O+I+ ", rows[HOME])
    assert re.match(r"V+x+ ", rows["local only"])
    assert rows[THIRD].endswith(" 100.0%")
    assert all(len(line) <= 80 and line.isascii() and line.isprintable() for line in lines)
    assert "failback delay of 10 s" in " ".join(out.getvalue().split())
    assert "| goes dark" in (tmp_path / "demo.svg").read_text()


@pytest.mark.parametrize(
    ("defect", "message"),
    [
        ("no remote endpoints", "no failover within 3 s: the client in us-east-1 gets no answer"),
        ("outage is missed", "no failover within 3 s: us-east-1 still sends requests to us-west-2"),
        ("replicas stay apart", "did not converge within 3 s: there are 3 different digests"),
        ("recovery is missed", "traffic did not reach us-west-2 within 3 s"),
        ("drain is ignored", "no failover within 3 s: us-east-1 still sends requests"),
        ("drain drops requests", r"\d requests failed during the drain"),
    ],
)
async def test_demo_fails_with_the_cause_and_the_chart_if_an_act_has_no_effect(
    defect, message, monkeypatch
):
    monkeypatch.setattr("replicator.lab.demo.stage.PATIENCE_SECONDS", 3.0)
    out = io.StringIO()
    with pytest.raises(CheckFailedError, match=message):
        await play(stage_of(out, defect))
    assert "SUCCESS" in out.getvalue()


async def test_terminal_shows_the_chart_while_the_demo_runs(monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    out = Terminal()
    stage = stage_of(out)
    with stage.screen:
        running = asyncio.ensure_future(Story(stage).run())
        await stage.clock.run_for(1.2)
        shown = out.getvalue()
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
    assert "1. The pods in Virginia" in shown
    assert "local only" in shown


async def test_playground_applies_a_fault_while_its_file_exists_and_reports_unknown_files(tmp_path):
    out, faults = io.StringIO(), tmp_path / "my faults"
    stage = stage_of(out)
    running = asyncio.ensure_future(Playground(stage, faults).run())
    await stage.clock.settle()
    for name in (f"stop-{HOME}", f"cut-{THIRD}b", "cut-mars"):
        (faults / name).touch()
    await stage.clock.run_for(2.0)
    assert (stage.world.stopped, stage.world.cut) == ([HOME], [f"{THIRD}b"])
    for path in faults.iterdir():
        path.unlink()
    await stage.clock.run_for(2.0)
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    assert (stage.world.stopped, stage.world.cut) == ([], [])
    text = out.getvalue()
    assert f"FAULTS='{faults}'" in text
    assert text.count("'cut-mars' is not a fault") == 1
    assert re.findall(r"Requests from Virginia go to (\w+)", text) == ["Oregon", "Virginia"]
