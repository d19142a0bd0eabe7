"""Keeps a failover list in force after the Service or ServiceExport that had it is gone. No I/O.

An import outlives those objects, and its list may be a rule for data residency. Deleting or
recreating an object says nothing about that rule. Another ``failover`` value does, and so does the
removal of the annotation from the object that had it.
"""

from collections.abc import Iterator, Mapping

from clusters.model import ServiceKey
from clusters.names import texts
from clusters.policy import FAILOVER, IMPORT_DEFAULT, REST, failover_of, read_policy
from clusters.runtime.problem import Problem
from replicator.failover.controllers.known_policies import KnownPolicies
from replicator.failover.controllers.service_view import ServiceView

_LONGEST_SHOWN = 80


class HeldLists:
    """The lists that forbid clusters, of the services whose routes inherit them."""

    def __init__(self) -> None:
        self.known = KnownPolicies()
        self._held: dict[ServiceKey, str] = {}
        """The lists that restrict a route although no object declares them."""

    def inherited(self, view: ServiceView) -> Mapping[str, str]:
        """Return the policy annotations of the Service and ServiceExport, and any lost list."""
        local = view.local
        if local.policy and (declared := failover_of(local.policy)) is not None:
            self._held.pop(view.key, None)
            self._record(view, declared)
            return local.policy
        if not (lost := self.known.annotations(view.key)):
            return local.policy
        self._held[view.key] = lost[FAILOVER]
        return {**lost, **local.policy}

    def _record(self, view: ServiceView, declared: str) -> None:
        annotations = {FAILOVER: declared}
        policy, _ = read_policy(annotations, IMPORT_DEFAULT)
        if REST in policy.failover.order:
            self.known.forget(view.key)
        else:
            self.known.note(view.key, view.local.failover_uid, annotations)

    def review(self, view: ServiceView) -> None:
        """Forget a list that a user has lifted, even while no route inherits it."""
        if not self.known.annotations(view.key):
            return
        manifest = view.imported.manifest if view.imported else None
        if (declared := failover_of(view.local.policy)) is not None:
            self._record(view, declared)
        elif failover_of(texts(manifest or {}, "annotations")) is not None:
            self.known.forget(view.key)
        else:
            for uid in view.local.uids:
                self.known.note(view.key, uid, {})
        has_route = view.remote or view.slices
        if not has_route or not self.known.annotations(view.key):
            self._held.pop(view.key, None)

    def problems(self) -> Iterator[Problem]:
        """Report each list that holds without its annotation."""
        for key, clusters in sorted(self._held.items()):
            yield Problem(
                "annotation_lost",
                f"the Service or ServiceExport {key} with {FAILOVER}={clusters[:_LONGEST_SHOWN]!a} "
                "was deleted or recreated; that list still restricts the service's clients here",
                f"in this cluster, set {FAILOVER} on a Service, ServiceExport or ServiceImport of "
                "that name: to the list, or to `all` to lift it",
                services=(str(key),),
            )
