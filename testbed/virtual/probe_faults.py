"""Fails the probes of deployed pods by their place, or by the path to them."""

from collections.abc import Callable, Mapping
from random import Random

from replicator.failover.probing.result import Result
from testbed.virtual.directory_clusters import Pod
from testbed.virtual.probe_dialer import ProbeDialer


class ProbeFaults:
    def __init__(self, dialer: ProbeDialer, pods: Mapping[str, Pod]) -> None:
        self._dialer, self._pods, self._rng = dialer, pods, Random(0)

    def drop(self, covers: Callable[[str, Pod], object], share: float = 1.0) -> None:
        """Let a share of the probes time out for which ``covers(source, pod)`` holds."""
        self._dialer.fail(
            lambda one: covers(one.agent, self._pods[one.address]) and self._rng.random() < share
        )

    def drop_pods(self, **place: str) -> None:
        """Drop the probes of the pods that have these attributes."""
        self.drop(lambda _, pod: pod.is_in(place))

    def drop_uplink(self, cluster: str, share: float = 1.0) -> None:
        """Drop a share of the probes that enter or leave a cluster."""
        self.drop(lambda source, pod: (source == cluster) != (pod.cluster == cluster), share)

    def refuse_pods(self, **place: str) -> None:
        """Let the pods that have these attributes refuse connections."""
        self._dialer.fail(lambda one: self._pods[one.address].is_in(place), Result.REFUSED)

    def repair(self) -> None:
        self._dialer.repair()
