"""Guarantee 7: in a lasting condition, probes cost no goodput, and gain what routing can gain.

The same load is played against reference routes, which come from the model alone.
"""

from collections import Counter, defaultdict

from testbed.world.traffic import Handshakes
from tests.explorer.oracle.excuses import Shortfall
from tests.explorer.oracle.routes import route
from tests.explorer.oracle.truth import DECISIONS

SETTLING_SECONDS = 30
TOLERATED_POINTS = 3
MET, MISSED = "(met)", "(missed)"
"""Count the judged service-seconds that need no exception, and those that have none."""
_FEWEST_SECONDS = 10
"""Resent SYNs blur a shorter average."""


class Goodput:
    """Judges one service."""

    def __init__(self, truth, outages, service, report, counts):
        self._truth, self._outages, self._service = truth, outages, service
        self._report, self._counts = report, counts
        self._references = defaultdict(lambda: Handshakes(truth.network, truth.name))
        self._since = 0.0
        self._seconds = []
        """The exception, if any, and the amounts of each judged second of this condition."""
        self._excepted_until = {}

    def tick(self):
        truth, service, now = self._truth, self._service, self._truth.clock.now
        world = truth.world
        if world.condition_since > self._since:
            self._judge()
            self._since, self._seconds = world.condition_since, []
        if not (load := sum(world.traffic.loads.get(service, ()))):
            return
        amounts = {"offered": load, "accepted": world.traffic.accepted[service]}
        for name, endpoints in self._routes().items():
            amounts[name] = self._references[name].advance(load, endpoints)
        self._excepted_until |= dict.fromkeys(self._exceptions(), now + SETTLING_SECONDS)
        is_decided = any(truth.is_decided(name, service, *DECISIONS) for name in world.clusters)
        if now >= self._since + SETTLING_SECONDS and not is_decided:
            excepted = (name for name, until in self._excepted_until.items() if now < until)
            self._seconds.append((next(excepted, None), amounts))

    def _routes(self):
        truth, service = self._truth, self._service
        pods = truth.permitted_pods(service)
        alive = [pod for pod in pods if truth.network.accepts(truth.name, pod)]
        evident = list(filter(self._outages.scope_of, pods))
        attainable = route(truth, service, [pod for pod in pods if pod not in evident] or pods)
        attainable += ([pod] for pod in evident if truth.is_listed_by_kubernetes(pod))
        return {
            "no-probes": route(truth, service, pods),
            "ideal": route(truth, service, alive or pods),
            "attainable": attainable,
        }

    def _exceptions(self):
        truth, service = self._truth, self._service
        failures = truth.hindrances(truth.name, "reads", "writes", "slices", service=service)
        if failures or any(truth.is_outdated(name, service) for name in truth.world.clusters):
            yield Shortfall.STALE_ROUTE
        pods = truth.permitted_pods(service)
        hidden = [pod for pod in pods if truth.network.is_hidden(truth.name, pod)]
        if hidden and not truth.looks_like_local_policy(hidden):
            yield Shortfall.BLOCKED_PROBES

    def _judge(self):
        """Compare the averages of the condition that has just ended."""
        if len(self._seconds) < _FEWEST_SECONDS:
            return
        totals, seconds = defaultdict(Counter), Counter()
        for exception, amounts in self._seconds:
            totals[exception].update(amounts)
            seconds[exception] += 1
        for exception, total in totals.items():
            points = {name: 100 * amount / total["offered"] for name, amount in total.items()}
            self._counts[self._outcome(exception, points)] += seconds[exception]

    def _outcome(self, exception, points):
        figures = (
            f"{self._service} has {points['accepted']:.0f}% in the condition since "
            f"{self._since:.0f} s; {points['no-probes']:.0f}% without probes, "
            f"{points['ideal']:.0f}% without the dead pods"
        )
        self._truth.world.say("goodput:", figures)
        reached = points["accepted"] + TOLERATED_POINTS
        if reached >= max(points["no-probes"], points["ideal"]):
            return MET
        if exception:
            return exception
        if reached >= max(points["no-probes"], points["attainable"]):
            return Shortfall.EXCUSED_POD
        rule = "below-no-probes" if reached < points["no-probes"] else "below-ideal"
        self._report(f"goodput/{rule}", figures)
        return MISSED
