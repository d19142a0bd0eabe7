"""The worked trace in the manual is what the detector does."""

import re
from pathlib import Path

from clusters.model import Endpoint, Port
from replicator.failover.probing.levels import TICK_SECONDS
from replicator.failover.probing.recovery import Phase
from replicator.failover.routing.model import VerdictScope
from tests.support.probing import CART, VAULT, SimulatedPath

PAGE = Path(__file__).parents[4] / "docs/development/detector.md"


def pod_on_each_node(prefix):
    return [
        Endpoint(f"{prefix}{number}", (Port("", 8080),), zone=node[0], node=node)
        for number, node in enumerate(("a2", "a1", "b2", "b1"), 1)
    ]


def states_of(path):
    table = path.monitor.table
    zone, node = table.zones["b"], table.nodes["b2"]
    recovering = zone.status.phase is Phase.RECOVERING
    states = {
        "A probe of `b` is unanswered": zone.seen.unanswered,
        "`b` is in doubt": path.monitor.schedule.is_in_doubt(zone, path.now),
        "`b` has a failure": zone.seen.failures,
        "`b` is set aside": zone.status.avoided,
        "`b2` is under the zone's outage": node.under_wider_outage,
        "`b` is recovering": recovering,
        "`b2` is on probation": node.on_probation,
        "`b2` is set aside": node.status.avoided,
        "`b` is checked": recovering and zone not in table.unchecked,
        "`b` is up": zone.status.outages and not zone.status.avoided,
    }
    return [state for state, holds in states.items() if holds]


def test_a_zone_that_returns_without_one_node_reaches_each_state_at_the_documented_time():
    services = {CART: pod_on_each_node("10.1.0."), VAULT: pod_on_each_node("10.1.1.")}
    path = SimulatedPath(services, probe_services=True).run(30)
    began, first_seen = path.now, {}
    for is_dead in (lambda target: target.zone == "b", lambda target: target.node == "b2"):
        path.fail(is_dead)
        for _ in range(round(20 / TICK_SECONDS)):
            for state in states_of(path.run(TICK_SECONDS)):
                first_seen.setdefault(state, path.now - began)

    rows = re.findall(r"(?m)^\| ([\d.]+) \| (.+?) \|", PAGE.read_text())
    assert first_seen == {state: float(seconds) for seconds, state in rows}
    assert path.ever_failing == {VerdictScope(zone="b"), VerdictScope(node="b2")}
