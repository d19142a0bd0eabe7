"""Recognizes the services that have a single writer, and remembers the succession of each.

:mod:`replicator.failover.routing.succession` has the rules.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from math import inf
from typing import NamedTuple

from clusters import properties
from clusters.model import LocalService, Remark, ServiceKey
from clusters.names import is_dns_label, texts
from clusters.policy import BACKEND, SINGLE_WRITER, Affinity
from clusters.reading.single_writer import BY_SELECTOR
from replicator.failover.controllers.inventory import Inventory
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.routing.decide import route
from replicator.failover.routing.demands import ready_pods
from replicator.failover.routing.model import Inputs, Output, Writer, WriterBasis
from replicator.failover.routing.outages import Outages
from replicator.failover.routing.ranks import Rank, outage_of
from replicator.failover.routing.succession import (
    SETTLED_SECONDS,
    SILENT_SECONDS,
    SavedSuccession,
    Sighting,
    Succession,
    is_disproved,
    looks_elected,
)
from replicator.gossip.origins.decisions import FULL_WEIGHT
from replicator.units import listed

SEVERAL_WRITERS = "SeveralWriters"
_ON = "true"
_OFF = "false"
_NAME_THE_WRITER = (
    f"Set the annotation {SINGLE_WRITER} to the writer's cluster, or to false if every cluster may "
    "take writes."
)


@dataclass(slots=True)
class _SelectorCheck:
    """Whether the pods of one service have contradicted its selector in the last five minutes.

    Such a service must not turn into a single writer while it loses its pods one by one, because
    its clients would then not fail over from the last one.
    """

    is_refuted: bool = False
    review_at: float = inf
    """When :attr:`is_refuted` changes unless the pods do."""

    def note(self, now: float, *, has_several_pods: bool, is_proof: bool) -> None:
        """Follow whether several pods serve together.

        A switchover can look like that for a moment, so it must last unless it ``is_proof``.
        """
        if has_several_pods != self.is_refuted:
            self.review_at = min(self.review_at, now + SETTLED_SECONDS)
            if now < self.review_at and not (has_several_pods and is_proof):
                return
        self.is_refuted = has_several_pods
        self.review_at = inf


class Clients(NamedTuple):
    """Those who share a succession. A global Service and an import can permit other clusters."""

    service: ServiceKey
    is_global: bool


class SingleWriters:
    """The succession of each service that has, or may have, a single writer."""

    def __init__(
        self, inventory: Inventory, monotonic: Callable[[], float], restored: Callable[[], bool]
    ) -> None:
        """``restored()`` says whether the checkpoint is applied."""
        self._inventory = inventory
        self._monotonic = monotonic
        self._restored = restored
        self._successions: dict[Clients, Succession] = {}
        self._elected_since: dict[Clients, float] = {}
        self._selectors: dict[Clients, _SelectorCheck] = {}
        self.saved: Mapping[Clients, SavedSuccession] = {}
        """What the next leader needs. It is the same object until something changes."""

    def restore(self, saved: Mapping[Clients, SavedSuccession]) -> None:
        """Continue from a previous leader, except where this one has already routed clients."""
        for clients, succession in saved.items():
            if not self._restored() or clients not in self._successions:
                self._successions[clients] = Succession.restored(succession)
        self.saved = {clients: known.saved for clients, known in self._successions.items()}

    def forget(self, key: ServiceKey) -> None:
        """Drop a service that no longer exists."""
        for is_global in (False, True):
            self._elected_since.pop(Clients(key, is_global), None)
            self._selectors.pop(Clients(key, is_global), None)
            self._store(Clients(key, is_global), None)

    def concerns(self, local: LocalService) -> bool:
        """Whether a change of a service's local objects can change its writer."""
        all_clients = (Clients(local.key, is_global) for is_global in (False, True))
        return bool(properties.SINGLE_WRITER.of(local.routed)) or any(
            clients in self._successions or clients in self._selectors for clients in all_clients
        )

    def limit(
        self, view: ServiceView, output: Output, inputs: Inputs
    ) -> tuple[Inputs, list[Remark]]:
        """Return ``inputs`` with the service's writer, if it has a single one, and warnings."""
        if inputs.members or not self._inventory.listed:
            return inputs, []
        now = self._monotonic()
        service = view.local.global_service
        clients = Clients(view.key, service is not None and output is not Output.IMPORT)
        claims = self._claims(view, clients)
        basis = self._basis(view, clients, claims, inputs)
        if basis is None:
            self._store(clients, None)
            return inputs, []
        seen = self._sighting(inputs, claims, now)
        succession = self._successions.get(clients)
        if succession is None or self._has_ended(succession, view, inputs, seen):
            succession = Succession(basis)
        succession.basis = basis
        is_refuted = basis is WriterBasis.SELECTOR and self._refutes(view, clients, inputs, seen)
        if view.current and not succession.has_begun:
            succession.begin(seen, _in_use(view, output, inputs, seen))
        seen = seen._replace(has_writer_left=self._has_left(view, succession.writer, seen))
        if view.current or succession.writer or seen.named:
            succession.follow(seen, now)
        is_wrong_guess = basis is WriterBasis.READINESS and succession.replicas
        if is_wrong_guess or is_refuted or is_disproved(basis, inputs.endpoints, seen):
            self._store(clients, None)
            return inputs, []
        self._store(clients, succession)
        view.writer_review_at = min(view.writer_review_at, succession.review_at)
        if self._has_left(view, succession.writer, seen):
            view.writer_review_at = min(view.writer_review_at, succession.retires_at)
        # Clients cannot leave a local pod that Kubernetes lists, and a second cluster is no help.
        is_stuck = output is Output.GLOBAL and bool(service and service.selects)
        is_stuck = is_stuck and inputs.local in seen.ready
        heir = min(succession.heirs(seen) & seen.working, default="")
        writer = Writer(succession.writer, basis, heir)
        rivals = succession.rivals(seen, now)
        conflict = _conflict(writer, rivals, seen.named, stuck=inputs.local if is_stuck else "")
        warnings = list(_invalid_values(claims, seen))
        if conflict and basis is WriterBasis.READINESS:  # A mere guess is no fault.
            warnings.append(Remark("WriterGuessed", conflict, topic="writers"))
        elif conflict:
            warnings.append(Remark(SEVERAL_WRITERS, conflict, topic="writers"))
            writer = writer._replace(conflict=conflict)
        return _with_writer(inputs, writer, is_stuck=is_stuck), warnings

    def _refutes(self, view: ServiceView, clients: Clients, inputs: Inputs, seen: Sighting) -> bool:
        """Whether a service has, or lately had, too many pods for the primary that it selects."""
        has_too_many = is_disproved(WriterBasis.SELECTOR, inputs.endpoints, seen)
        counts = (ready_pods(inputs.endpoints[name]) for name in seen.ready - seen.silent)
        known = self._successions.get(clients)
        is_first_sight = self._restored() and not (known and known.has_begun)
        check = self._selectors.setdefault(clients, _SelectorCheck())
        check.note(
            self._monotonic(),
            has_several_pods=has_too_many or max(counts, default=0) > 1,
            # Without a known writer, two Ready pods in one cluster are hardly its switchover.
            is_proof=has_too_many or is_first_sight,
        )
        view.writer_review_at = min(view.writer_review_at, check.review_at)
        return check.is_refuted

    def _has_ended(
        self, succession: Succession, view: ServiceView, inputs: Inputs, seen: Sighting
    ) -> bool:
        """Whether the writer can never serve these clients again."""
        if succession.writer and not _permits(inputs, succession.writer):
            return True
        is_overdue = self._monotonic() >= succession.retires_at
        return is_overdue and self._has_left(view, succession.writer, seen)

    def _has_left(self, view: ServiceView, writer: str, seen: Sighting) -> bool:
        """Whether the writer's cluster has deleted its Service, or has been forgotten."""
        if not writer or not view.current or writer in seen.ready | seen.unknown | seen.named:
            return False
        if writer == view.cluster:
            return view.local.routed is None
        return self._inventory.exports_of(view).get(writer) is None

    def _store(self, clients: Clients, succession: Succession | None) -> None:
        if succession is None:
            if self._successions.pop(clients, None) is not None:
                saved = dict(self.saved)
                del saved[clients]
                self.saved = saved
            return
        self._successions[clients] = succession
        if self.saved.get(clients) != succession.saved:
            self.saved = {**self.saved, clients: succession.saved}

    def _claims(self, view: ServiceView, clients: Clients) -> set[str]:
        """Return what the annotations and selectors of all clusters say."""
        own = properties.SINGLE_WRITER.of(view.local.routed)
        manifest = view.imported.manifest if view.imported else None
        if not clients.is_global:
            annotations = self._inventory.policies.annotations(view.key)
            annotations = {
                **view.local.policy,
                **annotations,
                **texts(manifest or {}, "annotations"),
            }
            own = properties.SINGLE_WRITER.annotated(annotations) or own
        if own == _OFF:
            return {_OFF}
        remote = map(properties.SINGLE_WRITER.of, self._inventory.exports_of(view).values())
        claims = {claim for claim in (own, *remote) if claim}
        return claims - {_OFF} or claims

    def _basis(
        self, view: ServiceView, clients: Clients, claims: set[str], inputs: Inputs
    ) -> WriterBasis | None:
        """Return why a service counts as having a single writer; None if it does not."""
        now = self._monotonic()
        elected_since = self._elected_since.pop(clients, now)
        if claims:
            if claims == {_OFF}:
                return None
            return WriterBasis.SELECTOR if claims == {BY_SELECTOR} else WriterBasis.ANNOTATION
        if (known := self._successions.get(clients)) is not None:
            # A new leader may still lack the export that makes the claim.
            may_lack_claim = not view.current or bool(view.incomplete(view.slices))
            if known.basis is WriterBasis.READINESS or may_lack_claim:
                return known.basis
        if not looks_elected(inputs.endpoints.values()):
            return None
        if now - elected_since >= SETTLED_SECONDS:
            return WriterBasis.READINESS
        self._elected_since[clients] = elected_since
        view.writer_review_at = min(view.writer_review_at, elected_since + SETTLED_SECONDS)
        return None

    def _sighting(self, inputs: Inputs, claims: set[str], now: float) -> Sighting:
        remote_view = self._inventory.remote_view
        silence = self._inventory.staleness.silence
        ready = frozenset(
            name
            for name, endpoints in inputs.endpoints.items()
            if endpoints.ready and _permits(inputs, name)
        )
        remote = self._inventory.remote_clusters()
        unknown = frozenset(name for name in remote if not remote_view.deletable(name))
        silent = frozenset(name for name in remote if silence.is_silent(name, SILENT_SECONDS, now))
        outages = Outages(inputs)
        failing = frozenset(name for name in ready if _fails_probes(inputs, outages, name))
        named = frozenset(
            name
            for name in filter(is_dns_label, claims - {_ON, _OFF})
            if name == inputs.local or name in remote or remote_view.member(name)
        )
        return Sighting(ready, unknown, silent, failing, named)


def _permits(inputs: Inputs, cluster: str) -> bool:
    return cluster == inputs.local or inputs.policy.failover.permits(cluster)


def _fails_probes(inputs: Inputs, outages: Outages, cluster: str) -> bool:
    """Whether none of a cluster's ready pods answers. A recovering pod does."""
    whole = outage_of(inputs.key, inputs.conditions[cluster])
    return min(outages.remaining.get(cluster, {}).values(), default=whole).rank > Rank.RECOVERING


def _in_use(view: ServiceView, output: Output, inputs: Inputs, seen: Sighting) -> set[str]:
    """Return the Ready clusters that clients use, or would use under ordinary routing."""
    if output is Output.SLICES and inputs.policy.affinity is Affinity.REMOTE:
        # These slices always prefer remote servers, so two sites would each choose the other's.
        inputs = replace(inputs, policy=replace(inputs.policy, affinity=Affinity.LOCAL))
    chosen = set(route(inputs).active) & seen.ready
    written = {part.cluster for part in view.slices_of(output) if part.has_ready} & seen.ready
    # After a lost checkpoint, the slices still show the previous leader's choice.
    return written if len(written) == 1 and inputs.local not in chosen else chosen


def _with_writer(inputs: Inputs, writer: Writer, *, is_stuck: bool) -> Inputs:
    if writer.basis is WriterBasis.READINESS:
        has_weights = any(part.weight != FULL_WEIGHT for part in inputs.conditions.values())
        return inputs if is_stuck or has_weights else replace(inputs, writer=writer)
    if not writer.cluster:
        return replace(inputs, writer=writer)
    if is_stuck:
        writer = writer._replace(cluster=inputs.local)
    # Wherever the writer runs, using it is no failover.
    return replace(inputs, writer=writer, expects_local=False)


def _invalid_values(claims: set[str], seen: Sighting) -> Iterator[Remark]:
    if invalid := sorted(claims - {_ON, BY_SELECTOR} - seen.named):
        message = f"Annotation {SINGLE_WRITER} has the invalid value {invalid[0][:80]!r} in some "
        message += "cluster; set it to true, false or the name of a cluster. Using true."
        yield Remark("InvalidSingleWriter", message)


def _conflict(writer: Writer, rivals: frozenset[str], named: frozenset[str], stuck: str) -> str:
    """Describe a lasting second writer; empty if there is none.

    ``stuck`` names the local cluster if its clients cannot leave a Ready local pod.
    """
    if len(named) > 1:
        message = f"Annotation {SINGLE_WRITER} names several clusters: {listed(sorted(named))}. "
        return f"{message}Clients use only {writer.cluster}. Give it the same value everywhere."
    is_guess = writer.basis is WriterBasis.READINESS
    if writer.cluster and stuck in rivals and not is_guess:
        message = f"The writer is in {writer.cluster}, but clients in {stuck} reach a local pod "
        message += f"that is Ready too. Give them a Service that uses {BACKEND}."
        return message if named else f"{message} {_NAME_THE_WRITER}"
    ready = sorted(rivals | {writer.cluster} - {""})
    if named or len(ready) <= 1 or (is_guess and stuck):
        return ""
    effect = f"Clients use only {writer.cluster}, and will not fail over to a lasting second one."
    if not writer.cluster:
        effect = "Clients may write to each of them."
    elif is_guess:
        effect = f"Clients stay in {writer.cluster} for up to five minutes."
    message = f"This Service has a single writer, because {writer.basis.why}, but it has Ready "
    return f"{message}pods in {listed(ready)}. {effect} {_NAME_THE_WRITER}"
