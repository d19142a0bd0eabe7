"""Decides which ports and zones an agent must have seen working, whether or not it probed them."""

from collections import defaultdict

from testbed.world.schedule import PROFILES
from tests.explorer.oracle.timers import Timers

PROOF_SECONDS = 10
"""A port is proven once all its published pods have been able to answer for this long."""
STANDBY_SECONDS = 30
"""Every endpoint is probed this often, so one pod that answers for this much longer suffices."""
_CHECKPOINT_SECONDS = 16
"""A new leader may lack a proof that is younger."""


class Proofs:
    def __init__(self, truth):
        self._truth, self._timers = truth, Timers(truth.clock)
        self._proven_at = {}

    def of_remote_pods(self, truth):
        """Return the proofs for new clients. Local pods may not have been probed without them."""
        proofs = Proofs(truth)
        proofs._proven_at = {k: at for k, at in self._proven_at.items() if k[0] != truth.name}
        return proofs

    def has_port(self, pod):
        """Whether the agent must know a pod, and know that its port accepts probes."""
        truth = self._truth
        return truth.port(pod) in self._proven_at and not truth.is_outdated(
            pod.cluster, pod.service
        )

    def has_zone(self, pod):
        return (pod.cluster, pod.zone) in self._proven_at

    def tick(self):
        truth = self._truth
        self._timers.next_round()
        self._forget_unsaved()
        if truth.hindrances(truth.name, "leader", "reads"):
            return
        for place, pods in self._unproven().items():
            answering = [pod for pod in pods if self._answers(pod)]
            waits = [self._timers.held(place, pod) - STANDBY_SECONDS for pod in answering]
            if answering == pods:
                waits.append(self._timers.held(place))
            if max(waits, default=0) >= PROOF_SECONDS:
                self._proven_at[place] = truth.clock.now

    def _unproven(self):
        """Return the pods that could prove each port and zone."""
        truth, places = self._truth, defaultdict(list)
        for service in truth.world.schedule.services:
            for pod in truth.permitted_pods(service) if PROFILES[service].answers_probes else ():
                for place in {truth.port(pod), (pod.cluster, pod.zone)} - self._proven_at.keys():
                    places[place].append(pod)
        return places

    def _answers(self, pod):
        return self._truth.answers(pod) and not self._truth.is_outdated(pod.cluster, pod.service)

    def _forget_unsaved(self):
        truth = self._truth
        for takeover in truth.hindrances(truth.name, "leader"):
            failures = truth.hindrances(truth.name, "checkpoint", "writes", "reads")
            saved_until = min(one.began_at for one in (takeover, *failures)) - _CHECKPOINT_SECONDS
            self._proven_at = {
                place: at for place, at in self._proven_at.items() if at <= saved_until
            }
