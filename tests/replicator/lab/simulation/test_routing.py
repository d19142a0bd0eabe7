"""Each routing property catches a fault planted in the production code."""

import json
from dataclasses import replace
from itertools import groupby
from math import inf

import pytest

from clusters.model import ChangeOp, SliceChange
from replicator.errors import InputError
from replicator.failover.checkpoint import document
from replicator.failover.controllers import renderers
from replicator.failover.controllers.probe_source import ProbeSource
from replicator.failover.controllers.remote_view import RemoteView
from replicator.failover.controllers.route_inputs import RouteInputs
from replicator.failover.controllers.router import Router
from replicator.failover.probing import outage, recovery
from replicator.failover.probing import reachability as monitor
from replicator.failover.routing import evaluation
from replicator.failover.routing.model import Output, Reason
from replicator.failover.routing.ranks import Rank, Ranking
from replicator.lab.simulation.plan import READY_BIT, Outage, Plan, Routing, Step, load, make_plan
from replicator.lab.simulation.run import run
from tests.replicator.lab.simulation.shapes import shape_of

pytestmark = pytest.mark.extended

PLAN = Plan(
    seed=1,
    regions=("r1", "r2", "r3"),
    seconds=6.0,
    steps=(
        Step(0.5, "change", "r2", "cart", amount=READY_BIT | 3),
        Step(0.5, "change", "r3", "cart", amount=READY_BIT | 3),
        Step(2.0, "traffic", "r1", "r3", amount=4),
        Step(4.0, "change", "r3", "cart", amount=READY_BIT | 12),
    ),
    routing=Routing("r1", outages=(Outage(12.0, "r2", 8.0), Outage(16.0, "r3", 8.0))),
)


def test_traffic_leaves_an_unreachable_cluster_fails_open_and_returns_on_recovery():
    lines = []
    assert run(PLAN, lines.append).found is None
    routes = (line.split(" ", 3)[3] for line in lines if " route " in line)
    assert [route for route, _ in groupby(routes)][-5:] == [
        "('r3',) unreachable ['r2']",
        "('r2', 'r3') unreachable ['r2', 'r3']",
        "('r2',) unreachable ['r2', 'r3']",
        "('r2',) unreachable ['r3']",
        "('r2', 'r3') unreachable []",
    ]


def ignore_probes(original, inputs, name, *_):
    return original(replace(inputs, conditions={}), name)


def ignore_failures(*_):
    return False


def fail_closed(original, inputs, name, *_):
    rank, reason = original(inputs, name)
    return Ranking(Rank.FORBIDDEN if reason is Reason.UNREACHABLE else rank, reason)


def xds_ignores_probes(original, self, view, output):
    inputs, warnings = original(self, view, output)
    return (replace(inputs, conditions={}) if output is Output.XDS else inputs), warnings


def render_one_cluster(original, routed, output):
    return dict(list(original(routed, output).items())[:1])


def forget_verdicts(*_):
    return monitor.PathState()


def forget_decisions(original, data):
    return original(data).model_copy(update={"decisions": []})


def trust_empty_state(*_):
    return True


def always_rewrite(original, self, routed):
    return original(self, routed) or [SliceChange(ChangeOp.UPDATE, one) for one in routed.owned]


def probe_another_cluster(original, self, _cluster, key):
    return original(self, "r3", key)


@pytest.mark.parametrize(
    ("rule", "owner", "name", "fault"),
    [
        ("R1", evaluation, "rank_of", ignore_probes),
        ("R1", outage, "shows_outage", ignore_failures),
        ("R1", recovery, "RECOVERY_SECONDS", inf),
        ("R2", evaluation, "rank_of", fail_closed),
        ("R3", RouteInputs, "of", xds_ignores_probes),
        ("R3", renderers, "_rendered", render_one_cluster),
        ("R4", document._Path, "restored", forget_verdicts),
        ("R4", document, "_parse", forget_decisions),
        ("R4", RemoteView, "deletable", trust_empty_state),
        ("R5", renderers.ObjectRenderer, "render", always_rewrite),
        ("R5", recovery, "RECOVERY_SECONDS", 0.0),
        ("R6", ProbeSource, "probeable", probe_another_cluster),
    ],
)
def test_simulator_reports_the_violated_property_for_each_injected_routing_bug(
    monkeypatch, rule, owner, name, fault
):
    original = getattr(owner, name)
    planted = (lambda *args: fault(original, *args)) if callable(fault) else fault
    monkeypatch.setattr(owner, name, planted)
    found = run(PLAN).found
    assert found is not None
    assert found.rule == rule, found


@pytest.mark.slow
def test_generated_schedules_detect_an_injected_bug_that_makes_routing_ignore_probes(monkeypatch):
    monkeypatch.setattr(Router, "set_paths", lambda *_: None)
    found = (run(make_plan(seed, shape_of(seed))).found for seed in range(30))
    assert next(filter(None, found)).rule == "R1"


def test_routing_does_not_affect_replication():
    plan, traces = make_plan(3, shape_of(3)), ([], [])
    run(plan, traces[0].append)
    run(replace(plan, routing=None), traces[1].append)
    assert [line for line in traces[0] if " route " not in line] == traces[1]


def test_plans_load_with_and_without_routing():
    assert load(PLAN.dump()) == PLAN
    saved = json.loads(PLAN.dump())
    del saved["routing"]
    assert load(json.dumps(saved)) == replace(PLAN, routing=None)
    with pytest.raises(InputError, match="not one of its regions"):
        load(replace(PLAN, routing=Routing("r9")).dump())
