"""Routing verdicts, against scripted routes in virtual time."""

from contextlib import asynccontextmanager
from math import inf

import pytest

from replicator.errors import CheckFailedError
from replicator.lab.chaos.run import Run
from replicator.lab.chaos.script import parse
from testbed.virtual.virtual_loop import VirtualClock, in_virtual_time

OUTAGE = "fault: command, break: [x], mend: [y], traffic: moves"


class ScriptedRoutes:
    """``timeline`` maps seconds since the fault began to the regions in use, one letter each."""

    def __init__(self, timeline):
        self.timeline, self.began = {-inf: "abc", **timeline}, inf

    async def look(self):
        return {}

    def state(self, *_):
        pass

    async def routes(self, _region):
        now = VirtualClock().monotonic() - self.began
        regions = self.timeline[max(at for at in self.timeline if at <= now)]
        return None if regions is None else {"shop/cart": frozenset(regions)}

    @asynccontextmanager
    async def broken(self, _fault):
        self.began = VirtualClock().monotonic()
        yield


async def run_fault(fault, timeline, service="shop/cart"):
    text = f"services: [{service}]\nfaults: [{{{fault}, region: c}}]"
    script = parse(text.encode(), "test", [*"abc"])
    (result,) = await Run(script, ScriptedRoutes(timeline), VirtualClock(), lambda _: None).all()
    return result


@in_virtual_time
async def test_an_outage_fault_reports_the_seconds_until_failover_and_failback():
    result = await run_fault(OUTAGE, {2: "ab", 21: "abc"})
    assert (result.routing.failover, result.routing.failback, result.broken) == (2, 11, ())


@pytest.mark.parametrize(
    ("fault", "timeline", "failure"),
    [
        (OUTAGE, {}, "no failover within 5 s: a sends shop/cart to a, b, c"),
        (OUTAGE, {0: None, 11: "abc"}, "no failover"),
        (OUTAGE, {1: "", 11: "abc"}, "to no endpoint"),
        (OUTAGE, {1: "a", 11: "abc"}, "no failover"),
        (OUTAGE, {1: "ab", 6: "abc", 7: "ab", 11: "abc"}, "failover took 7.0 s"),
        (OUTAGE, {1: "ab"}, "traffic has not recovered"),
        (OUTAGE, {-inf: "ab"}, "failover was not tested"),
        ("fault: region-lost", {11: "ab"}, "no failover"),
        ("fault: kill", {3: "ab", 4: "abc"}, "traffic moved"),
        ("fault: kill", {12: "ab"}, "traffic moved"),
    ],
)
@in_virtual_time
async def test_a_fault_fails_if_traffic_does_not_move_as_the_script_expects(
    fault, timeline, failure
):
    (found,) = (await run_fault(fault, timeline)).broken
    assert failure in found


@pytest.mark.parametrize(
    "fault", ["fault: region-lost, for: 1s", "fault: command, break: [x], mend: [y]"]
)
@in_virtual_time
async def test_faults_from_version_1_0_scripts_pass_even_if_traffic_moves(fault):
    assert (await run_fault(fault, {2: "ab"})).passed


@in_virtual_time
async def test_an_unknown_service_or_unlistable_endpointslices_abort_the_run():
    with pytest.raises(CheckFailedError, match="shop/typo"):
        await run_fault(OUTAGE, {}, "shop/typo")
    with pytest.raises(CheckFailedError, match="cannot list EndpointSlices in a"):
        await run_fault(OUTAGE, {-inf: None})
