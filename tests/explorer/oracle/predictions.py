"""If ``impact`` or ``drain --wait`` would exit with 0, the clients can do without the cluster.

The commands exit with 0 only if every cluster's answer is good, so each answer is judged alone, by
the commands' own rules.

Every three seconds, ``drain --wait`` may pass only if no new connection goes to the drained
cluster, and ``impact`` must fail for a cluster that has a service's only working pods, once the
agent can know that.
"""

from math import inf

from replicator.cli.drain_confirmations import Confirmations
from replicator.cli.impact import result_of
from replicator.cli.verdicts import prediction_error, wait_error
from replicator.errors import ReplicatorError
from replicator.formats.impact import DRAIN, OUTAGE, WhatIf
from testbed.world.cluster import cluster_of
from testbed.world.schedule import PROFILES
from tests.explorer.oracle.timers import Timers
from tests.explorer.oracle.truth import NODE_PORT_SECONDS, WRITE_SECONDS

_ASK_EVERY_SECONDS = 3
_NEWS_SECONDS = WRITE_SECONDS + NODE_PORT_SECONDS
_DETECTION_SECONDS = 45
"""Probes have found the dead pods of a standby by then."""


class Predictions:
    def __init__(self, truth, outages, report):
        self._truth, self._outages, self._report = truth, outages, report
        self._timers, self._ask_at = Timers(truth.clock), 0

    def tick(self):
        truth = self._truth
        if truth.clock.now < self._ask_at:
            return
        self._ask_at = truth.clock.now + _ASK_EVERY_SECONDS
        self._timers.next_round()
        if not truth.world.agents.leads(truth.name):
            return
        for cluster in sorted(truth.world.clusters.keys() - {truth.name}):
            self._check_impact(cluster)
            self._check_drains(cluster)

    def _check_impact(self, cluster):
        """Ask only once an exit status of 0 would be wrong, which keeps most schedules unasked."""
        needing = [one for one in self._truth.frontends if self._has_long_needed(cluster, *one)]
        what = WhatIf(cluster, OUTAGE)
        if needing and (answer := self._predict(what)) and not prediction_error(what, answer):
            self._report("predictions/impact", f"{needing} would fail without {cluster}")

    def _check_drains(self, cluster):
        truth = self._truth
        operations = truth.world.agents[truth.name].views.operations
        for drain in operations.decisions():
            if (drain["kind"], drain["cluster"], drain["in_force"]) != (DRAIN, cluster, True):
                continue
            if not self._wait_succeeds(drain):
                continue
            for service, family in truth.frontends:
                is_covered = drain["service"] in {None, f"shop/{service}"}
                if is_covered and self._uses(cluster, service, family):
                    used = truth.describe(service, truth.backends(service, family))
                    self._report("predictions/drain", f"{cluster}, while {service} uses {used}")

    def _wait_succeeds(self, drain):
        name = self._truth.name
        views = self._truth.world.agents[name].views.drains
        scenario = "evacuate" if drain["evacuated"] else DRAIN
        is_last = drain["setting"] == "drained-last"
        what = WhatIf(drain["cluster"], scenario, drain["service"] or "", is_last)
        confirmations = Confirmations(drain | {"told": []}, [name])
        confirmations.note({name: views.progress(what.cluster, what.service, int(drain["order"]))})
        answer = self._predict(what)
        return answer and not wait_error(what, confirmations.result(), answer, closed=True)

    def _predict(self, what):
        """Return this cluster's part of a prediction; None if its agent gives an error."""
        name = self._truth.name
        try:
            page = self._truth.world.agents[name].views.drains.impact(what, "")
        except ReplicatorError:
            return None
        assert page["next"] is None, "no schedule has a second page of services"
        rows = [row | {"clients_in": name} for row in page["items"]]
        return result_of(what, {name: (rows, page["automatic"])})

    def _uses(self, cluster, service, family):
        backends = self._truth.backends(service, family)
        return any(cluster_of(address) == cluster for address, _ in backends)

    def _has_long_needed(self, cluster, service, family):
        """Whether only this cluster's pods work, and the agent has had the time to see that."""
        truth = self._truth
        if not self._uses(cluster, service, family) or not truth.can_write(service):
            return False
        permitted = truth.permitted_clusters(service)
        if any(truth.is_outdated(one.name, service) for one in permitted):
            return False
        pods = [pod for one in permitted for pod in one.pods if pod.service == service]
        if not any(pod.cluster == cluster and truth.is_healthy(pod) for pod in pods):
            return False
        is_always_listed = PROFILES[service].publishes_unready
        listed = (pod for pod in pods if pod.state == "ready" or is_always_listed)
        others = [pod for pod in listed if pod.cluster != cluster]
        bound = max(map(self._seconds_to_rule_out, others), default=_NEWS_SECONDS)
        if bound == inf:
            return False
        return self._timers.held(cluster, service, family, truth.changed_at(service)) >= bound

    def _seconds_to_rule_out(self, pod):
        """Return when the agent must know that a pod is dead; never if it works or hides that."""
        is_known_dead = pod.cluster != self._truth.name and self._outages.scope_of(pod)
        return _DETECTION_SECONDS if is_known_dead else inf
