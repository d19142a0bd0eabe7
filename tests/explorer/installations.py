"""Draws the installation that a schedule's faults meet, and who reads from its agents.

The draws have a generator of their own, so they change nothing about a seed's faults.

Seeds 0 to 40 have one schedule of each kind, with node agents and without requests. Half of the
later seeds run what ``init`` and the chart give: no node agents, a standby, pod addresses and
``fallback: auto``. The others draw each of these independently. About one in twelve has 18 services
in its namespace. From seed 82 on, about one in seven has an xDS client and a cluster that differs
from the start: only its pods have a service's second port, or it has never had a route. From seed
164 on, about one in seventeen has a service of 210 pods, which keep being replaced during one of
its faults.

A schedule sends no request, one, or many, because a second request can repair what the first one
broke. The requests are API queries, discovery polls and xDS subscriptions.
"""

from dataclasses import replace
from random import Random

from replicator.reports.api.queries import QUERIES
from testbed.world.edits import EDITS
from testbed.world.schedule import CLUSTERS, CROWD, Step

DEFAULT = {"node_agents": False, "fallback": "auto", "standby": True, "node_ports": ()}
"""What ``replicator init`` and the chart give."""
LARGE = CROWD[-1]
"""The service that has several slices in one cluster."""
_MANY_SERVICES = 17
"""The detector cannot measure the overload of each among this many."""
_POLL_OFFSET = 0.3
"""A poll just precedes each observation, so that a client's interval is not the agent's delay."""


def installed(schedule, *, may_be_uneven, may_be_large):
    """Return the schedule with a drawn installation, requests and, sometimes, edits."""
    rng = Random(f"installation/{schedule.seed}")
    if rng.random() < 0.5:
        schedule = replace(schedule, **DEFAULT)
    else:
        schedule = replace(schedule, node_agents=rng.random() < 0.6)
    steps = _Steps(schedule, rng)
    lines = [*steps.requests(), *(steps.edits() if rng.random() < 0.2 else ())]
    if schedule.services and rng.random() < 0.08:
        schedule = _crowded(schedule)
    if may_be_uneven and schedule.services and rng.random() < 0.15:
        schedule, uneven = _uneven(schedule, rng, steps.end)
        lines += uneven
    if may_be_large and schedule.services and rng.random() < 0.06:
        schedule, rollout = _with_rollout(schedule, rng)
        lines += rollout
    added = map(Step.parse, lines)
    return replace(schedule, steps=tuple(sorted((*schedule.steps, *added), key=lambda s: s.at)))


def _uneven(schedule, rng, end):
    """Make one cluster differ from the start, and return the steps of an xDS client too.

    Either only its pods have a service's second port, or there has never been a route to it.
    """
    odd, other = rng.sample(CLUSTERS[1:], 2)
    lines = [f"{_POLL_OFFSET + 5} subscribe east all endpoints {max(end, 60) - 5}"]
    services = {"pay": "ab/ab/bc"} | schedule.services
    if rng.random() < 0.5:
        order = rng.choice([odd, f"{odd},*", f"{odd},{other}", "all"])
        lines += [f"0 drop {odd} all {max(end, 60)}", f"1 annotate east pay failover={order}"]
        return replace(schedule, services=services), lines
    lines.append(f"{rng.uniform(14, end - 10):.1f} rollout {odd} pay recreate")
    return replace(schedule, services=services, one_port=("east/pay", f"{other}/pay")), lines


def _with_rollout(schedule, rng):
    """Add a service of several slices, which keeps changing while one of the steps happens.

    Slow writes let those changes arrive in the middle of a plan.
    """
    at = max(14, rng.choice(schedule.steps).at - 4) if schedule.steps else 14
    placement = f"{rng.choice(['', 'ab'])}/{'abc' * 70}/ab"
    lines = [f"{at:.1f} trickle west {LARGE} 12", f"1 annotate east {LARGE} failover=west,*"]
    if rng.random() < 0.5:
        lines.append(f"1 annotate east {LARGE} affinity=none")
    if rng.random() < 0.7:
        lines.append(f"{at:.1f} api east slices slow 12")
    return replace(schedule, services=schedule.services | {LARGE: placement}), lines


def is_uneven(schedule):
    """Whether one of a schedule's clusters has another port, or has never had a route."""
    return bool(schedule.one_port) or any(one[:2] == (0, "drop") for one in schedule.steps)


def _crowded(schedule):
    """Fill the namespace with services that have the pods, policy and load of the first."""
    model, placement = next(iter(schedule.services.items()))
    crowd = CROWD[: _MANY_SERVICES + 1 - len(schedule.services)]
    copies = [
        step._replace(arguments=(name, *step.arguments[1:]))
        for step in schedule.steps
        if step.action in {"annotate", "load"} and step.arguments[0] == model
        for name in crowd
    ]
    services = schedule.services | dict.fromkeys(crowd, placement)
    return replace(schedule, services=services, steps=(*schedule.steps, *copies))


class _Steps:
    def __init__(self, schedule, rng):
        self._rng, self._clients = rng, schedule.clients
        self._services = [*schedule.services, *schedule.members]
        self.end = int(max(40, *(step.at for step in schedule.steps))) + 15

    def _pick(self, *choices):
        return self._rng.choice(choices)

    def requests(self):
        """A second request can repair what the first one broke, so many schedules have only one."""
        amount = self._pick("none", "one", "one", "many", "many")
        if amount == "one":
            yield self._pick(self._query("routed"), self._poll(1, 0.5), self._subscription(0.5))
        elif amount == "many":
            yield from map(self._query, self._rng.choices(list(QUERIES), k=12))
            yield self._pick(self._poll(1), self._subscription())
            yield self._pick(self._poll(self._pick(5, 15, 30)), self._subscription(5))

    def _query(self, name):
        at, cluster = self._rng.uniform(0, self.end), self._pick(*self._clients)
        service, about = self._pick(*self._services), self._pick(*CLUSTERS)
        return f"{at:.1f} ask {cluster} {name} {service} {about}"

    def _poll(self, period, seconds=None):
        return self._reader("poll", f"{self._pick('prometheus', 'rest')} {period}", seconds)

    def _subscription(self, seconds=None):
        return self._reader("subscribe", self._pick("endpoints", "endpoints", "clusters"), seconds)

    def _reader(self, action, how, seconds):
        """A reader without ``seconds`` wants all services, and stays."""
        at = self._rng.randrange(self._pick(14, self.end))
        service = self._pick("all", *self._services) if seconds else "all"
        words = action, self._pick(*self._clients), service, how, seconds or self.end - at
        return f"{at + _POLL_OFFSET} {' '.join(map(str, words))}"

    def edits(self):
        """Some Services opt in late, and then something changes every few seconds."""
        late = [(0, "opt_out")] * self._pick(0, 1, 2)
        times = [self._rng.uniform(5, self.end) for _ in range(self.end // 5)]
        for at, edit in (*late, *((at, self._pick("opt_out", *EDITS)) for at in times)):
            cluster, service = self._pick("east", *CLUSTERS), self._pick(*self._services)
            seconds = 3 if edit == "expire_watches" else self._pick(0.01, 6, 12, 25)
            yield f"{at:.1f} edit {cluster} {service} {edit} {seconds}"
