"""Finds the policy of a service, also while its annotations are invalid, deleted or hidden."""

from collections.abc import Mapping
from dataclasses import replace

from clusters.model import ExportValidity, Manifest, Remark, ServiceKey
from clusters.names import ANNOTATION_LAST_VALID, texts
from clusters.policy import (
    AFFINITY,
    GLOBAL_DEFAULT,
    IMPORT_DEFAULT,
    ROUTING_NAMES,
    FailoverOrder,
    ServicePolicy,
    client_annotations,
    overlaid,
    read_policy,
    recorded_policy,
)
from replicator.failover.controllers.held_lists import HeldLists
from replicator.failover.controllers.inventory import Inventory
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.routing.model import (
    Output,
)


class PolicyReader:
    """Reads the policy annotations, and remembers each service's last valid policy."""

    def __init__(self, inventory: Inventory) -> None:
        self._inventory = inventory
        self.lists = HeldLists()
        self._policies: dict[tuple[ServiceKey, bool], tuple[str | None, ServicePolicy]] = {}
        """By service and whether it is global: the annotated object's UID and its policy."""
        self._without_object: dict[ServiceKey, ServicePolicy] = {}
        """The policies of annotated services that are neither global nor have a ServiceImport."""
        self._hidden: set[ServiceKey] = set()
        """The services whose policy a damaged or absent file may hide."""
        self._presumed_free: set[ServiceKey] = set()
        """Those of them that had no slices, and so count as having no policy."""

    def read(self, view: ServiceView, output: Output) -> tuple[ServicePolicy, list[Remark]]:
        """Return the policy that an output follows, and warnings about its annotations."""
        service = view.local.global_service
        is_global = service is not None and output is not Output.IMPORT
        manifest = view.imported.manifest if view.imported else None
        if is_global and service is not None:
            uid = service.uid
            annotations = service.annotations
            default = GLOBAL_DEFAULT
        elif manifest is not None:
            uid = manifest["metadata"].get("uid", "")
            default = IMPORT_DEFAULT
            annotations = self._import_annotations(view, output, manifest)
        else:
            return self._policy_without_object(view), []
        last_uid, last = self._policies.get((view.key, is_global), (None, None))
        if last_uid is None:
            slices = view.slices_of(Output.GLOBAL if is_global else Output.IMPORT)
            records = (
                texts(own_slice.manifest, "annotations").get(ANNOTATION_LAST_VALID)
                for own_slice in slices
            )
            record = next(filter(None, records), None)
            last_uid = uid
            last = recorded_policy(record, default) if record else None
        policy, warnings = read_policy(
            annotations, default, last if last_uid == uid else None, self._is_member
        )
        # A policy that was read before the slices were listed must not hide their record.
        self._policies[view.key, is_global] = uid if self._inventory.listed else None, policy
        unfounded = set() if self._inventory.remote_view.current else {"UnknownCluster"}
        if service is not None and not is_global and self._only_inherits(view):
            # The order and min-ready have their effect under the global Service's default affinity.
            unfounded.add("PolicyHasNoEffect")
        return policy, [warning for warning in warnings if warning.reason not in unfounded]

    def _import_annotations(
        self, view: ServiceView, output: Output, manifest: Manifest
    ) -> Mapping[str, str]:
        """Return a ServiceImport's annotations, above those of the Service and ServiceExport."""
        own = {**self.lost_policy(view), **texts(manifest, "annotations")}
        if not (inherited := dict(self._inherited(view))):
            return own
        is_headless = output is Output.IMPORT and view.imported and view.imported.headless
        if is_headless and view.local.global_service is not None:
            # It is meant for the global Service, so the import must not advise removing it.
            inherited.pop(AFFINITY, None)
        return overlaid(inherited, own, self._is_member)

    def _inherited(self, view: ServiceView) -> Mapping[str, str]:
        """In a source directory, removing a manifest is how a user lifts its list."""
        is_directory = self._inventory.settings.source_directory
        return view.local.policy if is_directory else self.lists.inherited(view)

    def _only_inherits(self, view: ServiceView) -> bool:
        """Whether a ServiceImport has no routing annotation of its own."""
        return self._inventory.policies.annotations(view.key).keys().isdisjoint(ROUTING_NAMES)

    def by_distance(self) -> set[ServiceKey]:
        """Return the services whose failover order is ``nearest``."""
        policies = [(key, policy) for (key, _), (_, policy) in self._policies.items()]
        policies += self._without_object.items()
        return {key for key, policy in policies if policy.failover.nearest}

    def has_policy(self, key: ServiceKey) -> bool:
        """Whether the last route of a service without an import followed a policy."""
        is_routed_by_one = (key, True) in self._policies or key in self._without_object
        remembered = self._inventory.policies.annotations(key) or self.lists.known.annotations(key)
        return is_routed_by_one or bool(remembered)

    def pop_revealed(self) -> set[ServiceKey]:
        """Return the services whose policy is no longer hidden."""
        health = self._inventory.source.health()
        revealed = {key for key in self._hidden if not health.may_hide(key)}
        self._hidden -= revealed
        self._presumed_free -= revealed
        if health.synced and not health.partial:
            self._inventory.policies.is_complete = True
        return revealed

    def lost_policy(self, view: ServiceView) -> Mapping[str, str]:
        """Return the annotations that a ServiceImport lacks only because it was deleted."""
        manifest = view.imported.manifest if view.imported else None
        own = client_annotations(texts(manifest or {}, "annotations"), self._is_member)
        if manifest is not None:
            self._inventory.policies.note(view.key, manifest["metadata"].get("uid", ""), own)
        return {} if own else self._inventory.policies.annotations(view.key)

    def prune(self, view: ServiceView) -> None:
        """Forget the policies of objects that were deleted."""
        if view.local.global_service is None:
            self._policies.pop((view.key, True), None)
        if view.imported is None or view.imported.manifest is None:
            self._policies.pop((view.key, False), None)
        if not _routes_remotely_by_policy(view):
            self._without_object.pop(view.key, None)
        if self._inventory.settings.source_directory:
            self._note_source_policy(view)
        else:
            self.lists.review(view)

    def _note_source_policy(self, view: ServiceView) -> None:
        """Record the policy in a source directory's files, unless a damaged one may hide it."""
        local = view.local
        annotations = client_annotations(local.policy, self._is_member)
        if local.global_service is not None:
            annotations = client_annotations(local.global_service.annotations, self._is_member)
        has_service = local.export_validity is not ExportValidity.NO_SERVICE
        if annotations or has_service or not self._inventory.source.health().may_hide(view.key):
            self._hidden.discard(view.key)
            if self._inventory.listed:
                self._inventory.policies.note(view.key, "", annotations)
        else:
            self._hidden.add(view.key)

    def _is_member(self, name: str) -> bool:
        remote_view = self._inventory.remote_view
        if name == self._inventory.settings.cluster:
            return True
        # During startup any name may be a member, which would make a typo a valid list.
        return remote_view.member(name) if remote_view.current else name in remote_view.expected()

    def _may_have_unknown_list(self, view: ServiceView) -> bool:
        """Whether an unreadable part of the source may hold a list that nothing has recorded."""
        if view.key not in self._hidden or self._inventory.policies.is_complete:
            return False
        gaps = self._inventory.source.health().gaps
        if gaps.may_hold_failover:
            return True
        # A typo or an absent directory is too little reason to import no new service at all.
        if not view.slices and self._inventory.listed:
            self._presumed_free.add(view.key)
        return bool(gaps.paths) and view.key not in self._presumed_free

    def _policy_without_object(self, view: ServiceView) -> ServicePolicy:
        """Return the policy of a service that has neither a global Service nor a ServiceImport."""
        annotations = self._inventory.policies.annotations(view.key)
        if not annotations and self._may_have_unknown_list(view):
            # Nothing records the policy, but the slices list no cluster that it forbids.
            listed = {part.cluster for part in view.slices if part.manifest.get("endpoints")}
            return replace(IMPORT_DEFAULT, failover=FailoverOrder(tuple(sorted(listed))))
        annotations = overlaid(self._inherited(view), annotations)
        policy, _ = read_policy(annotations, IMPORT_DEFAULT, known=self._is_member)
        if _routes_remotely_by_policy(view):
            self._without_object[view.key] = policy
        return policy


def _routes_remotely_by_policy(view: ServiceView) -> bool:
    """A service that nobody shares is not read again when it is deleted, so nothing may stay."""
    return bool(view.local.policy and (view.remote or view.slices))
