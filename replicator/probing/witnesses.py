"""Decides whether failures are evidence against a whole zone or cluster, and for how long.

A *witness* is a pod that fails on a service port which has accepted a probe before. A verdict on a
zone or cluster also moves the services that were not seen to fail, its *bystanders*. It therefore
needs two independent witnesses, unless there are no bystanders. It ends with its witnesses.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import combinations
from math import inf
from typing import NamedTuple

from clusters.model import ServiceKey
from replicator.probing.evidence import SWEEP_STEP, ProbeEvidence
from replicator.probing.result import Result
from replicator.probing.target_catalog import SWEEP_SIZE, Catalog, Target, varied

_GRACE_SECONDS = 3.0
"""How long a verdict stands without witnesses, so that the pods that replace them can be probed."""
_SEARCH_SECONDS = 2.0
_PER_SERVICE, _PER_NODE = 6, 2
"""The most witnesses that are kept of one service, and of one service on one node."""


class _Witness(NamedTuple):
    target: Target
    refused: bool
    """A live host or a firewall answered, which says nothing about other services."""


_Testimony = dict[ServiceKey, dict[str, _Witness]]
"""The services that failed, each with its witnesses that are still published, by pod."""


class Witnesses:
    """The witnesses against one zone, or against the cluster if ``zone`` is None."""

    def __init__(self, catalog: Catalog, evidence: ProbeEvidence, zone: str | None = None) -> None:
        self._catalog, self.evidence, self.zone = catalog, evidence, zone
        self._failed: _Testimony = {}
        """Of the current series of failures, or of the verdict."""
        self._blamed: _Testimony = {}
        """Of the latest verdict, also after its end."""
        self.spanning: set[ServiceKey] = set()
        """The failed services that also ran in another zone during the verdict."""
        self._corroborated = self._narrow = False
        """The verdict has had two independent witnesses, or rests on having no bystanders."""
        self.refused = False
        """A witness refused a probe during the current series of failures."""
        self._doubted_at, self._searched_at = inf, -inf

    @property
    def services(self) -> Collection[ServiceKey]:
        """The services that were seen to fail."""
        return self._failed.keys()

    def unproven_services(self) -> list[ServiceKey]:
        """Return the failed services that now have only new ports, which could get no verdict."""
        found = []
        for key in self._failed:
            endpoints = self._catalog.publication(key).probed
            kinds = {one.kind for one in varied(key, endpoints, SWEEP_STEP, self._catalog.proven)}
            if kinds and self._catalog.proven.keys().isdisjoint(kinds):
                found.append(key)
        return found

    def failed(self, target: Target, result: Result) -> None:
        """Take a failure that no later success supersedes."""
        key = target.kind.service
        full = key not in self._failed and len(self._failed) >= SWEEP_SIZE
        if full or target.kind not in self._catalog.proven:
            return
        self.refused |= result is Result.REFUSED
        pods = self._failed.setdefault(key, {})
        beside = sum(one.target.node == target.node for one in pods.values())
        if target.pod in pods or (len(pods) < _PER_SERVICE and beside < _PER_NODE):
            pods[target.pod] = _Witness(target, result is Result.REFUSED)

    def begin_series(self) -> None:
        """Forget the earlier failures, unless a verdict rests on them."""
        if not self.evidence.unreachable:
            self._failed, self.spanning, self._doubted_at = {}, set(), inf
            self._corroborated = self._narrow = self.refused = False

    def suffice(self, *, agent_silent: bool = False) -> bool:
        """Whether the witnesses justify a new verdict, whose basis is then remembered."""
        witnesses = self._current(self._failed)
        if not witnesses:
            return False
        if self._are_independent(witnesses, agent_silent=agent_silent):
            self._narrow = False
            return True
        # A terminating pod is not probed, and may be all that still works in its zone.
        published = self._catalog.publications(self.zone)
        if self.zone is not None and any(self.zone in one.terminating for one in published):
            return False
        if self._has_bystanders():
            return False
        self._narrow = True
        return True

    def review(self, now: float, heard: float | None, *, agent_silent: bool = False) -> bool:
        """Follow the published pods. Return True if the verdict has lost its witnesses.

        ``heard`` is the time of the last heartbeat: only a connected cluster can withdraw a pod.
        """
        evidence = self.evidence
        if evidence.unreachable:
            self._blamed = self._failed
            self.spanning.update(filter(self._runs_elsewhere, self._failed))
        if self._blamed and not self._current(self._blamed):
            self._blamed = {}
            evidence.forgive()
        if not evidence.unreachable or self._stands(agent_silent=agent_silent):
            self._doubted_at = inf
            return False
        self._doubted_at = min(self._doubted_at, now)
        if heard is None:
            return False
        if self._narrow and not self._may_gain_witness():
            return now - heard <= _GRACE_SECONDS
        return heard - self._doubted_at >= _GRACE_SECONDS

    def _may_gain_witness(self) -> bool:
        """Whether a search could still justify a verdict that has gained bystanders."""
        if not self._current(self._failed):
            return True
        untested = set(self._catalog.services(self.zone)) - self._failed.keys()
        return self.evidence.down and any(kind.service in untested for kind in self._catalog.proven)

    @property
    def is_narrow(self) -> bool:
        """Whether there is a verdict that a single new service would end."""
        return self._narrow and self.evidence.unreachable

    @property
    def may_be_a_policy(self) -> bool:
        """Whether a zone's verdict rests on one witness, whose service runs nowhere else."""
        return self.is_narrow and not any(map(self._runs_elsewhere, self._failed))

    def _runs_elsewhere(self, key: ServiceKey) -> bool:
        """Whether this scope is a zone, and the service has pods in another one."""
        if self.zone is None:
            return False
        return bool(self._catalog.publication(key).nodes.keys() - {None, self.zone})

    def search(self, now: float) -> list[Target]:
        """Return possible witnesses to probe, while a verdict lacks them."""
        recent = 0 <= now - self._doubted_at <= _GRACE_SECONDS
        if not recent or now - self._searched_at < _SEARCH_SECONDS:
            return []
        self._searched_at = now
        return self._catalog.sweep(self.zone)[0][:SWEEP_STEP]

    def _stands(self, *, agent_silent: bool) -> bool:
        witnesses = self._current(self._failed)
        if self._corroborated and witnesses:
            return True
        if self._are_independent(witnesses, agent_silent=agent_silent):
            self._narrow = False
            self._corroborated = self._are_independent(witnesses, agent_silent=False)
            return True
        # An inherited verdict has no record of its witnesses, and a silent agent has returned.
        if not self.evidence.down and not self._narrow and (witnesses or not self._failed):
            return True
        if self._catalog.services(self.zone) and not self._has_bystanders():
            self._narrow = True
            return True
        return False

    def _current(self, testimony: _Testimony) -> list[_Witness]:
        for key, pods in testimony.items():
            published = self._catalog.publication(key).probed_pods
            for pod in [pod for pod in pods if pod not in published]:
                del pods[pod]
        return [one for pods in testimony.values() for one in pods.values()]

    def _has_bystanders(self) -> bool:
        published = self._catalog.publications(self.zone)
        return any(one.key not in self._failed or not one.fully_probed for one in published)

    def _are_independent(self, witnesses: list[_Witness], *, agent_silent: bool) -> bool:
        if agent_silent and not all(one.refused for one in witnesses):
            return True
        one_node = self._catalog.has_one_node(self.zone)
        return any(
            (one_node or first.target.node != second.target.node) and self._differ(first, second)
            for first, second in combinations(witnesses, 2)
        )

    def _differ(self, first: _Witness, second: _Witness) -> bool:
        """Whether one application or one NetworkPolicy cannot explain both failures."""
        one, other = first.target, second.target
        if one.kind.service == other.kind.service:
            # A policy would block the service in all zones, and a zone's verdict rules that out.
            lost = not first.refused and not second.refused
            two_pods = one.address != other.address and one.kind.family == other.kind.family
            return lost and two_pods and self._runs_elsewhere(one.kind.service)
        # Several Services can select the same pods.
        return (
            one.pod not in self._catalog.publication(other.kind.service).probed_pods
            and other.pod not in self._catalog.publication(one.kind.service).probed_pods
        )
