"""A team's clients fare as they do with the same seed and without a careless neighbour.

The neighbour has a hanging webhook, overloaded or crashed pods, an external database or idle
Services. No traffic moves because of it. Clients fail at most 0.5 s longer during a rollout, 1 s
with a dead region, 2 s with a dead zone, and 10 s, one probe interval, with a dead pod.
"""

from functools import cache

import pytest

from testbed.world.schedule import Schedule, Step
from tests.explorer.bystander import experience

SERVICES = {"web": "/aabc/abc", "pay": "/abc/abc", "sql": "/a/a"}
MISTAKES = {
    "webhook": ["east webhook 4"],
    "wide-webhook": ["east webhook 40"],
    "ignored-webhook": ["east webhook 40 Ignore"],
    "two-webhooks": ["east webhook 26"] * 2,
    "overload": ["west overload 4 6"],
    "wide-overload": ["west overload 20 20"],
    "external": ["west external"],
    "external-with-node": ["west external zone=a nodeName=a1"],
    "crashed-pods": ["west crash 1 1500 refuse"],
    "silent-services": ["west crash 150 2 drop"],
    "previews": ["west previews 150"],
}
EVENTS = {
    "nothing": ([], 0),
    "rollout": (["35 rollout west web rolling", "50 unready west pod=pay 5"], 0.5),
    "dead-region": (["35 cut west 100"], 1),
    "dead-zone": (["35 drop west zone=a 100"], 2),
    "dead-pod": (["25 drop west pod=web 100"], 10),
}
"""What happens to the bystander, and the margin in seconds. A neighbour changes whose turn a probe
is, so the margins follow the probe intervals of a cluster, a zone and a pod."""
QUICK = {("external", "dead-region")}
COSTLY = {"crashed-pods", "silent-services"}
"""These mistakes meet only the faults whose probes they compete with."""
SECONDS = 70


@cache
def play(seed, *steps):
    policies = [f"0 annotate east {service} failover=west,north" for service in SERVICES]
    schedule = Schedule(SERVICES, tuple(map(Step.parse, [*policies, *steps])), seed)
    return experience(schedule, SECONDS)


@pytest.mark.covers("PM28")
@pytest.mark.parametrize(
    ("mistake", "event"),
    [
        pytest.param(mistake, event, marks=() if (mistake, event) in QUICK else pytest.mark.slow)
        for mistake in MISTAKES
        for event in EVENTS
        if mistake not in COSTLY or event in {"dead-region", "dead-pod"}
    ],
)
def test_a_neighbours_mistake_neither_moves_nor_delays_traffic(mistake, event):
    (steps, margin), seed = EVENTS[event], list(MISTAKES).index(mistake) % 3
    neighbours = [f"3 neighbour {words}" for words in MISTAKES[mistake]]
    control, beside = play(seed, *steps), play(seed, *neighbours, *steps)
    assert control["web", "west"] > 20
    assert control["web", "failing"] > 0 or not event.startswith("dead")
    assert {what: more for what, more in (beside - control).items() if more > margin} == {}
