"""Guarantee 7: in a lasting condition, probes cost no goodput, and gain what routing can gain.

The same load is played against reference routes, which come from the model alone. They bound
it from both sides: leaving pods must not cost connections, and neither must staying on them.

If the other pods can accept the load, goodput is also at most 5 points below that of routing which
avoids lossy pods and flapping clusters too. Averages of at least 10 s are compared, also across a
change of leader, but not during a drain or a weight.
"""

from collections import Counter, defaultdict

from testbed.world.traffic import Handshakes
from tests.explorer.oracle.excuses import Shortfall
from tests.explorer.oracle.routes import route
from tests.explorer.oracle.truth import DECISIONS

SETTLING_SECONDS = 30
TOLERATED_POINTS = 3
TOLERATED_POINTS_OF_STAYING = 5
"""A loss that is too mild to move traffic costs less than this."""
MET, MISSED = "(met)", "(missed)"
"""Count the judged service-seconds that need no exception, and those that have none."""
_FEWEST_SECONDS = 10
"""Resent SYNs blur a shorter average."""


class Goodput:
    """Judges one service."""

    def __init__(self, truth, outages, impairments, service, report, counts):
        self._impairments = impairments
        self._truth, self._outages, self._service = truth, outages, service
        self._report, self._counts = report, counts
        self._references = defaultdict(lambda: Handshakes(truth.network, truth.name))
        self._since = 0.0
        self._seconds = []
        """The exceptions, if any, and the amounts of each judged second of this condition."""
        self._excepted_until, self._kept_until = {}, {}

    def tick(self):
        truth, service, now = self._truth, self._service, self._truth.clock.now
        world = truth.world
        if world.condition_since > self._since:
            self._judge()
            self._since, self._seconds = world.condition_since, []
        if not (load := sum(world.traffic.loads.get(service, ()))):
            return
        amounts = {"offered": load, "accepted": world.traffic.accepted[service]}
        for name, endpoints in self._routes(load).items():
            amounts[name] = self._references[name].advance(load, endpoints)
        self._excepted_until |= dict.fromkeys(self._exceptions(), now + SETTLING_SECONDS)
        self._kept_until |= dict.fromkeys(self._reasons_to_stay(), now + SETTLING_SECONDS)
        is_decided = any(truth.is_decided(name, service, *DECISIONS) for name in world.clusters)
        if now >= self._since + SETTLING_SECONDS and not is_decided:
            exceptions = tuple(
                next((name for name, until in one.items() if now < until), None)
                for one in (self._excepted_until, self._kept_until)
            )
            self._seconds.append((exceptions, amounts))

    def _routes(self, load):
        truth, service = self._truth, self._service
        pods = truth.permitted_pods(service)
        alive = [pod for pod in pods if truth.network.accepts(truth.name, pod)]
        evident = list(filter(self._outages.scope_of, pods))
        attainable = route(truth, service, [pod for pod in pods if pod not in evident] or pods)
        attainable += ([pod] for pod in evident if truth.is_listed_by_kubernetes(pod))
        sound = [pod for pod in pods if pod not in evident and not self._is_avoidable(pod)]
        avoiding = route(truth, service, sound, load)
        if sum(map(len, avoiding)) < load or not any(map(self._is_avoidable, pods)):
            avoiding = attainable
        else:
            avoiding += ([pod] for pod in evident if truth.is_listed_by_kubernetes(pod))
        unpaused = [pod for pod in pods if not self._impairments.is_in_long_pause(pod)]
        return {
            "leaving-pauses": route(truth, service, unpaused or pods),
            "no-probes": route(truth, service, pods),
            "ideal": route(truth, service, alive or pods),
            "attainable": attainable,
            "avoiding": avoiding,
        }

    def _is_avoidable(self, pod):
        return self._impairments.is_impaired(pod) and not self._truth.is_listed_by_kubernetes(pod)

    def _reasons_to_stay(self):
        pods = self._truth.permitted_pods(self._service)
        impaired = [
            pod for pod in pods if self._is_avoidable(pod) and not self._outages.scope_of(pod)
        ]
        if impaired and (why := self._impairments.why_kept(self._service, impaired)):
            yield why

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
        for exceptions, amounts in self._seconds:
            totals[exceptions].update(amounts)
            seconds[exceptions] += 1
        for exceptions, total in totals.items():
            points = {name: 100 * amount / total["offered"] for name, amount in total.items()}
            self._counts[self._outcome(*exceptions, points)] += seconds[exceptions]

    def _outcome(self, exception, reason_to_stay, points):
        figures = (
            f"{self._service} has {points['accepted']:.0f}% in the condition since "
            f"{self._since:.0f} s; {points['no-probes']:.0f}% without probes, "
            f"{points['ideal']:.0f}% without the dead pods, "
            f"{points['avoiding']:.0f}% without the impaired ones"
        )
        self._truth.world.say("goodput:", figures)
        reached = points["accepted"] + TOLERATED_POINTS
        stays = points["accepted"] + TOLERATED_POINTS_OF_STAYING < points["avoiding"]
        if reached >= max(points["no-probes"], points["ideal"]) and not stays:
            return MET
        if exception:
            return exception
        if points["leaving-pauses"] <= reached < points["no-probes"]:
            return Shortfall.PAUSING_CLUSTER
        if reached < max(points["no-probes"], points["attainable"]):
            rule = "below-no-probes" if reached < points["no-probes"] else "below-ideal"
        elif not stays:
            return Shortfall.EXCUSED_POD
        elif reason_to_stay:
            return reason_to_stay
        else:
            rule = "idle-pods"
        self._report(f"goodput/{rule}", figures)
        return MISSED
