"""Applies guarantees 1, 2, 3 and 5 to the endpoints that xDS and discovery clients receive.

That needs a client that subscribes to all services or polls them every second. Failed writes and
``listed-by-kubernetes`` excuse nothing here, and the weights of xDS localities are not checked.
These clients must get no terminating pod while a ready one serves their port. Priority 1 must hold
no cluster in which all of the service's probes have failed for 40 s. The xDS client reads the
server's cache, without gRPC.
"""

from collections import Counter

from testbed.world.cluster import cluster_of
from testbed.world.kubernetes import family_of
from testbed.world.schedule import PROFILES
from tests.explorer.oracle.harmless import Harmless
from tests.explorer.oracle.impairments import Impairments
from tests.explorer.oracle.isolated import Isolated
from tests.explorer.oracle.outages import Outages
from tests.explorer.oracle.policy import Policy
from tests.explorer.oracle.proofs import PROOF_SECONDS, STANDBY_SECONDS
from tests.explorer.oracle.served import Served
from tests.explorer.oracle.timers import Timers
from tests.explorer.oracle.truth import WRITE_SECONDS, Truth

_DEAD_RESERVE_SECONDS = STANDBY_SECONDS + PROOF_SECONDS
"""A cluster that no client uses is probed less often."""


def can_be_judged(reader, schedule):
    """Whether a reader has the current endpoints of all services at every observation."""
    return reader.period <= 1 and reader.backends.keys() >= schedule.services.keys()


class _ReaderTruth(Truth):
    """The agent gives a reader all endpoints, local ones too, and needs no write for that."""

    def __init__(self, world, reader):
        super().__init__(world, reader.cluster)
        self._reader = reader

    def backends(self, service, family):
        return {one for one in self._reader.backends[service] if family_of(one[0]) == family}

    def has_selector(self, service):
        return False

    def can_write(self, service):
        return not self.hindrances(self.name, "leader", "reads")

    def share(self, cluster, service):
        """XDS keeps all endpoints of a cluster, and gives them a weight."""
        share = super().share(cluster, service)
        return None if self._reader.name == "xds" and share not in {0, 100} else share


class ReaderOracle:
    def __init__(self, world, reader, proofs, suspicions, report):
        """``proofs`` and ``suspicions`` are those of the cluster's other clients."""

        def report_here(rule, detail):
            report(f"{reader.name}/{rule}", detail)

        self._reader, self._report, self._timers = reader, report_here, Timers(world.clock)
        self._truth = truth = _ReaderTruth(world, reader)
        proofs = proofs.of_remote_pods(truth)
        outages = Outages(truth, proofs)
        self._harmless = Harmless(truth, outages, report_here)
        self._isolated = Isolated(truth, suspicions, report_here, since=world.clock.now)
        self._periodic = (
            proofs,
            outages,
            Served(truth, outages, Impairments(truth, proofs), report_here, Counter()),
            self._isolated,
            Policy(truth, outages, suspicions, report_here),
        )
        reader.on_change.append(self._received)

    def tick(self):
        for check in self._periodic:
            check.tick()
        self._timers.next_round()
        for service in filter(self._truth.can_write, self._truth.world.schedule.services):
            self._judge_reserves(service)
            self._judge_terminating(service)

    def stop(self):
        self._reader.on_change.remove(self._received)

    def _received(self, service, before, after):
        truth, reader = self._truth, self._reader
        if service in truth.world.schedule.services:
            truth.world.say(reader.name, "for", service, "gets", truth.describe(service, after))
            self._harmless.rerouted(service, before, after, truth.clock.now - reader.period)
            self._isolated.rerouted(service, before, after, delay=reader.period)

    def _judge_reserves(self, service):
        truth = self._truth
        for name in sorted({cluster_of(a) for a, _ in self._reader.reserves.get(service, ())}):
            is_barred = not truth.is_in_order(name, service) or truth.share(name, service) == 0
            is_barred |= not truth.world.schedule.fallback
            if is_barred and self._timers.held(service, name) >= WRITE_SECONDS:
                self._report("policy/forbidden-reserve", f"{service} may use {name}")
            if self._is_dead(name, service) and (
                self._timers.held("dead", service, name) >= _DEAD_RESERVE_SECONDS
            ):
                self._report("served/dead-reserve", f"{service} may use {name}")

    def _is_dead(self, cluster, service):
        """Whether every probe of a service fails in a cluster, and its clients would fail too."""
        truth = self._truth
        if PROFILES[service].skipped or truth.is_outdated(cluster, service):
            return False
        if any(fault.effect in {"impair", "slow"} for fault in truth.network.faults):
            return False  # The probes may not be sent, or may still be waited for.
        pods = truth.world.clusters[cluster].ready_pods(service)
        return bool(pods) and not any(truth.network.accepts(truth.name, pod) for pod in pods)

    def _judge_terminating(self, service):
        """A reader gets no terminating pod while a ready one serves that port."""
        truth, backends = self._truth, self._reader.backends[service]
        if PROFILES[service].publishes_unready:
            return
        found = (truth.pods_behind(service, backend) for backend in sorted(backends))
        # A node port is listed by its node, so only pods that have an address of their own count.
        pods = [pod for behind in found for pod in behind if not truth.is_behind_node_port(pod)]
        if not any(pod.state == "ready" and truth.is_healthy(pod) for pod in pods):
            return
        for pod in pods:
            is_known = pod.state == "terminating" and not truth.is_outdated(pod.cluster, service)
            if is_known and self._timers.held("terminating", pod) >= WRITE_SECONDS:
                used = truth.describe(service, backends)
                self._report("policy/terminating-used", f"{pod} terminates; {service} uses {used}")
