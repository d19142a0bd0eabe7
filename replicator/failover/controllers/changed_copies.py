"""Works out which clusters' copies of a service a change of local objects concerns.

A *copy* is one cluster's endpoints of a service. The local cluster reports only that something of a
service has changed, and reading every copy again would cost more with each cluster.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from clusters.model import ChangeOp, LocalService, Manifest, Priority, ServiceKey, SliceChange
from clusters.names import source_cluster_of
from replicator.failover.controllers.renderers import Renderer
from replicator.failover.controllers.service_view import ServiceView

type Copies = Collection[str] | None
"""The clusters whose copies may have changed; None for all."""


class LocalSpecs:
    """Tells a change of a Service from a change of its pods."""

    def __init__(self) -> None:
        self._specs: dict[ServiceKey, object] = {}

    def has_changed(self, local: LocalService) -> bool:
        """Whether anything that applies to remote endpoints differs from the last call."""
        before = self._specs.pop(local.key, None)
        spec = (
            local.export,
            local.withheld,
            local.global_service,
            local.policy,
            local.ports,
            local.defect,
        )
        if not any(spec):
            return True
        self._specs[local.key] = spec
        return spec != before  # rule local spec

    def forget(self, key: ServiceKey) -> None:
        """Drop a service that no cluster shares."""
        self._specs.pop(key, None)


class ObjectChange(NamedTuple):
    """The effect of a change of the agent's own objects."""

    copies: Copies
    is_expected: bool
    """The objects are as the last plan intended, so another plan would find nothing new."""


class OwnObjects:
    """Tells the results of the agent's routine writes from other changes of its objects."""

    def __init__(self, renderer: Renderer) -> None:
        self._renderer = renderer
        self._seen: dict[ServiceKey, Sequence[Manifest]] = {}
        self._final: set[ServiceKey] = set()

    def planned(
        self, view: ServiceView, changes: Sequence[SliceChange], *, follow_up: bool
    ) -> None:
        """Record a plan. ``follow_up`` says that the caller needs another one after the writes."""
        self._final.discard(view.key)
        if changes and not follow_up and all(_is_final(view, change) for change in changes):
            self._final.add(view.key)

    def changed(self, key: ServiceKey, owned: Sequence[Manifest]) -> ObjectChange:
        """Compare a service's objects with those of the last call."""
        before = self._seen.pop(key, ())
        if owned:
            self._seen[key] = owned
        old, new = _missing_from(owned, before), _missing_from(before, owned)
        differing = old + new
        if not differing or any(manifest["kind"] != "EndpointSlice" for manifest in differing):
            self._final.discard(key)
            return ObjectChange(None, is_expected=False)
        is_expected = (
            key in self._final  # rule own objects
            and len(old) == len(new)
            and all(self._renderer.confirm(key, manifest) for manifest in new)
        )
        if not is_expected:
            self._final.discard(key)
        return ObjectChange(
            {source_cluster_of(manifest) or "" for manifest in differing}, is_expected
        )


def _missing_from(others: Sequence[Manifest], manifests: Sequence[Manifest]) -> list[Manifest]:
    """Compare by identity, because a cluster replaces a manifest whenever it changes."""
    known = set(map(id, others))
    return [manifest for manifest in manifests if id(manifest) not in known]


def _is_final(view: ServiceView, change: SliceChange) -> bool:
    """Whether a write updates a slice whose content is no input of the next plan."""
    if (change.kind, change.op, change.priority) != (
        "EndpointSlice",
        ChangeOp.UPDATE,
        Priority.LIVE,
    ):
        return False
    cluster = source_cluster_of(change.manifest) or ""
    return not view.name_holders and cluster not in view.unheard and view.deletable(cluster)
