"""The checkpoint's format: gzip-compressed JSON that lists each certificate chain once."""

import gzip
import io
import zlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from operator import attrgetter
from typing import Annotated, Any

import orjson
from pydantic import BaseModel, Field

from clusters.model import ServiceKey
from clusters.runtime.problem import Code
from replicator.errors import InputError, ReplicatorError
from replicator.failover.controllers.known_policies import KnownPolicy
from replicator.failover.controllers.notices.lost_annotations import SavedAnnotation
from replicator.failover.controllers.signers import Signer
from replicator.failover.controllers.single_writers import Clients
from replicator.failover.probing.groups import ServicePort
from replicator.failover.probing.saved_state import ACCEPTED, SAVED_ENTRIES, PathState
from replicator.failover.routing.model import (
    DETAILS,
    Cause,
    DataPath,
    Loss,
    Reachability,
    Verdict,
    VerdictScope,
    WriterBasis,
)
from replicator.failover.routing.succession import SavedSuccession
from replicator.gossip.origins.decisions import CLOSE, MOST_NUMBER, Decision, described, parse
from replicator.gossip.replication.identities import Pin

VERSION = 1
"""Agents reject a higher version, drains included, so only an incompatible change raises it."""
REVISION = 13
"""Counts the formats within a version. A revision adds keys, which the previous release ignores.

Revision 2 adds ``zones`` to each path. Revision 3 adds ``closings``, ``closing_history`` and
``local_path``, and ``ports`` to each path. Revision 4 adds ``endpoints`` and ``loss`` to each path,
revision 5 ``nodes`` and ``cause``, revision 6 ``corroborated``, and revision 7 ``congested``.
Revision 8 adds ``pins``, revision 9 ``annotations``, and revision 10 ``unanswered`` and ``heard``.
Revision 11 adds ``signers``, ``policies`` and ``writers``, and ``refusing`` to each path.
Revision 12 adds ``never_answered``, ``outdated`` and ``all_outdated`` to each path.
Revision 13 adds ``failover_lists``, and ``stands_in_for`` to each writer.
"""
KEY = "state.json.gz"
"""The entry in the ConfigMap's ``binaryData``."""
MAX_BYTES = 1_000_000
"""Just below the API server's limit of 1 MiB."""
MAX_EXPANDED_BYTES = 8 << 20
_DELETE = "delete the ConfigMap so that the agent recreates it, then check `replicator history`"
_CAUSES = {name: cause for cause, detail in DETAILS.items() for name in (cause.value, detail)}
"""Before revision 5, only the detail names the cause."""
_FORMER_NO_ANSWER = (
    "no current endpoint has accepted a probe; check routes, firewalls and NetworkPolicies"
)
_CAUSES[_FORMER_NO_ANSWER] = Cause.NO_ANSWER

_Number = Annotated[int, Field(ge=0, le=MOST_NUMBER)]
_PortRow = tuple[str, str, int, str, bool, _Number, _Number]
_PolicyRow = tuple[str, str, str, dict[str, str]]
"""The namespace, name and UID of an object, and its policy annotations."""


class CheckpointError(ReplicatorError):
    """The checkpoint's content cannot be used. The stored object is left unchanged."""

    code: Code = "checkpoint_corrupt"


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """Everything that a new leader cannot rely on reading from the cluster or a peer."""

    decisions: tuple[Decision, ...] = ()
    history: tuple[Decision, ...] = ()
    """Decisions that were replaced. They are displayed, never applied."""
    paths: Mapping[str, PathState] = field(default_factory=dict)
    stale_since: Mapping[str, int] = field(default_factory=dict)
    link_bands: Mapping[str, int] = field(default_factory=dict)
    """Distance bands measured between the agents."""
    pins: Mapping[str, Pin] = field(default_factory=dict)
    annotations: tuple[SavedAnnotation, ...] = ()
    """User annotations of objects that get recreated. They are compared, never applied."""
    unanswered: frozenset[str] = frozenset()
    """The clusters that were probed, and have never accepted."""
    heard: frozenset[str] | None = None
    """The clusters whose agents were ever heard alive; None if the writer did not record that."""
    signers: Mapping[str, Signer] = field(default_factory=dict)
    policies: Mapping[ServiceKey, KnownPolicy] = field(default_factory=dict)
    has_all_policies: bool = False
    """See :attr:`KnownPolicies.is_complete`."""
    writers: Mapping[Clients, SavedSuccession] = field(default_factory=dict)
    failover_lists: Mapping[ServiceKey, KnownPolicy] = field(default_factory=dict)
    """See :mod:`replicator.failover.controllers.held_lists`."""

    def services(self) -> set[ServiceKey]:
        """Return the services that have probe results."""
        return {key for path in self.paths.values() for key in path.services}

    def without(self, services: frozenset[ServiceKey]) -> Checkpoint:
        """Return the checkpoint without the probe results of some services."""
        return replace(
            self, paths={name: path.without(services) for name, path in self.paths.items()}
        )


class _Zone(BaseModel):
    unreachable: bool
    since_ns: _Number
    outages: _Number


class _Loss(BaseModel):
    percent: _Number
    since_ns: _Number
    services: list[tuple[str, str]]

    @classmethod
    def of(cls, loss: Loss) -> _Loss:
        services = loss.services[:SAVED_ENTRIES]
        return cls(percent=loss.percent, since_ns=loss.since_ns, services=list(services))

    def restored(self) -> Loss:
        services = tuple(ServiceKey(*service) for service in self.services)
        return Loss(self.percent, self.since_ns, severe=True, services=services)


class _Path(BaseModel):
    state: Reachability
    since_ns: _Number
    band: _Number | None
    detail: str
    outages: _Number
    witnesses: list[tuple[str, str, int, str]] = []
    """Ports that have accepted a probe, as ``ports`` now lists them. 2.1 requires the key."""
    zones: dict[str, _Zone] = {}
    """The zones that have accepted a probe."""
    ports: list[_PortRow] = []
    """The service ports that have accepted a probe: an anchor's fields, and then a zone's.

    A service is set aside if all its rows are unreachable. A row for port 0 prevents that.
    """
    endpoints: list[tuple[str, str, str, _Number, _Number]] = []
    """The endpoints that are set aside: namespace, service, address, time and outages."""
    loss: _Loss | None = None
    """The packet loss, if it sets the cluster aside."""
    nodes: list[tuple[str, _Number, _Number]] = []
    """The nodes that are set aside: name, time and outages."""
    cause: str | None = None
    corroborated: list[str] = []
    """The zones whose verdicts had two independent witnesses. The empty name is the cluster."""
    congested: list[tuple[str, str]] = []
    """The services that cannot take more traffic there: namespace and name."""
    never_answered: list[tuple[str, str]] = []
    """The services that have always failed probes there, but not elsewhere."""
    outdated: list[tuple[str, str]] = []
    """The services that have lost a pod there since the agent fell silent."""
    all_outdated: bool = False
    refusing: list[tuple[str, str]] = []
    """The services that have always refused probes there, but not elsewhere."""

    @classmethod
    def of(cls, saved: PathState) -> _Path:
        path = saved.path
        return cls(
            state=path.state,
            since_ns=path.since_ns,
            band=path.band,
            detail=path.detail,
            outages=saved.outages,
            witnesses=[],
            zones={
                name: _Zone(
                    unreachable=verdict.unreachable,
                    since_ns=verdict.since_ns,
                    outages=verdict.outages,
                )
                for name, verdict in saved.zones.items()
            },
            ports=list(_port_rows(saved.verdicts)),
            endpoints=[
                (*scope.service, scope.address, verdict.since_ns, verdict.outages)
                for scope, verdict in saved.verdicts.items()
                if scope.service is not None and scope.address
            ],
            loss=_Loss.of(path.loss) if path.loss.severe else None,
            nodes=[
                (scope.node, verdict.since_ns, verdict.outages)
                for scope, verdict in saved.verdicts.items()
                if scope.node
            ],
            cause=path.cause.value,
            corroborated=sorted(scope.zone for scope in saved.corroborated),
            congested=[*sorted(path.congested)[:SAVED_ENTRIES]],
            refusing=[*sorted(path.refusing)[:SAVED_ENTRIES]],
            never_answered=[*sorted(path.never_answered)[:SAVED_ENTRIES]],
            outdated=[*sorted(path.outdated)[:SAVED_ENTRIES]],
            all_outdated=path.all_outdated,
        )

    def restored(self) -> PathState:
        witnesses = tuple(
            ServicePort(ServiceKey(*witness[:2]), *witness[2:]) for witness in self.witnesses
        )
        loss = self.loss.restored() if self.loss else Loss()
        cause = _CAUSES.get(self.cause or self.detail, Cause.NONE)
        path = DataPath(
            self.state,
            self.since_ns,
            self.band,
            self.detail,
            loss=loss,
            cause=cause,
            congested=frozenset(ServiceKey(*name) for name in self.congested),
            refusing=frozenset(ServiceKey(*name) for name in self.refusing),
            never_answered=frozenset(
                ServiceKey(*name) for name in (*self.never_answered, *self.refusing)
            ),
            outdated=frozenset(ServiceKey(*name) for name in self.outdated),
            all_outdated=self.all_outdated,
        )
        verdicts = {
            VerdictScope(zone=name): _verdict((zone.unreachable, zone.since_ns, zone.outages))
            for name, zone in self.zones.items()
        }
        for node, since_ns, outages in self.nodes:
            verdicts[VerdictScope(node=node)] = Verdict(Reachability.UNREACHABLE, since_ns, outages)
        verdicts |= _from_port_rows(self.ports)
        for namespace, name, address, since_ns, outages in self.endpoints:
            scope = VerdictScope(service=ServiceKey(namespace, name), address=address)
            verdicts[scope] = Verdict(Reachability.UNREACHABLE, since_ns, outages)
        for witness in witnesses:
            verdicts.setdefault(witness.scope, ACCEPTED)
        corroborated = frozenset(VerdictScope(zone=name) for name in self.corroborated)
        return PathState(path, self.outages, verdicts, corroborated)


def _port_rows(verdicts: Mapping[VerdictScope, Verdict]) -> Iterator[_PortRow]:
    """Store a verdict on a service as one on each of its ports, as every release reads it."""
    partly_down = {}
    for scope, own in verdicts.items():
        if scope.service is not None and scope.port:
            service_verdict = verdicts.get(VerdictScope(service=scope.service), own)
            yield (
                *scope.service,
                scope.port,
                scope.family,
                service_verdict.unreachable,
                service_verdict.since_ns,
                service_verdict.outages,
            )
            if service_verdict is own and own.unreachable:
                partly_down[scope.service] = True
    yield from ((*key, 0, "", False, 0, 0) for key in partly_down)


def _from_port_rows(rows: Iterable[_PortRow]) -> dict[VerdictScope, Verdict]:
    services: dict[ServiceKey, dict[VerdictScope, Verdict]] = {}
    for row in rows:
        kind = ServicePort(ServiceKey(*row[:2]), *row[2:4])
        services.setdefault(kind.service, {})[kind.scope] = _verdict(row[4:])
    verdicts: dict[VerdictScope, Verdict] = {}
    for key, ports in services.items():
        if all(verdict.unreachable for verdict in ports.values()):
            verdicts[VerdictScope(service=key)] = max(ports.values(), key=attrgetter("since_ns"))
            verdicts |= dict.fromkeys(ports, ACCEPTED)
        else:
            verdicts |= {scope: verdict for scope, verdict in ports.items() if scope.port}
    return verdicts


def _verdict(stored: tuple[bool, int, int]) -> Verdict:
    unreachable, since_ns, outages = stored
    state = Reachability.UNREACHABLE if unreachable else Reachability.REACHABLE
    return Verdict(state, since_ns, outages)


class _Writer(BaseModel):
    namespace: str
    name: str
    is_global: bool
    basis: WriterBasis
    writer: str
    replicas: tuple[str, ...]
    deposed: tuple[str, ...]
    stands_in_for: str = ""

    @classmethod
    def of(cls, clients: Clients, saved: SavedSuccession) -> _Writer:
        return cls(**clients.service._asdict(), is_global=clients.is_global, **saved._asdict())

    def restored(self) -> tuple[Clients, SavedSuccession]:
        clients = Clients(ServiceKey(self.namespace, self.name), self.is_global)
        return clients, SavedSuccession(
            self.basis, self.writer, self.replicas, self.deposed, self.stands_in_for
        )


class _Document(BaseModel):
    version: int = Field(ge=1)
    revision: int = Field(default=1, ge=1)
    owner: str
    decisions: list[dict[str, Any]]
    """As in the operator API, except that ``chain`` is an index into ``chains``."""
    history: list[dict[str, Any]]
    closings: list[dict[str, Any]] = []
    """The closing delays of drains."""
    closing_history: list[dict[str, Any]] = []
    chains: list[tuple[str, ...]]
    paths: dict[str, _Path]
    local_path: _Path | None = None
    """The owner's own zones."""
    stale_since: dict[str, _Number]
    link_bands: dict[str, _Number] = {}
    pins: dict[str, tuple[str, _Number]] = {}
    """Each remote cluster's UID, and the order of its latest membership decision."""
    annotations: list[tuple[str, str, str, str, str, str]] = []
    """The kind, namespace, name and UID of an object, and an annotation's key and value."""
    unanswered: list[str] = []
    heard: list[str] | None = None
    signers: dict[str, tuple[str, str]] = {}
    """The key and the certificate that signed each remote cluster's state."""
    policies: list[_PolicyRow] = []
    has_all_policies: bool = False
    writers: list[_Writer] = []
    failover_lists: list[_PolicyRow] = []


def _policy_rows(policies: Mapping[ServiceKey, KnownPolicy]) -> list[_PolicyRow]:
    return [(*key, policy.uid, dict(policy.annotations)) for key, policy in policies.items()]


def _from_policy_rows(rows: Iterable[_PolicyRow]) -> dict[ServiceKey, KnownPolicy]:
    return {
        ServiceKey(namespace, name): KnownPolicy(uid, annotations)
        for namespace, name, uid, annotations in rows
    }


def encode(checkpoint: Checkpoint, owner: str) -> dict[str, bytes]:
    """Return the ConfigMap's entries. ``owner`` is ``CLUSTERSET/CLUSTER``."""
    chains: dict[tuple[str, ...], int] = {}

    def row(decision: Decision) -> dict[str, Any]:
        fields = described(decision)
        return fields | {"chain": chains.setdefault(tuple(fields["chain"]), len(chains))}

    paths = {name: _Path.of(path) for name, path in checkpoint.paths.items()}
    local_path = paths.pop(_cluster_of(owner), None)
    document = _Document(
        version=VERSION,
        revision=REVISION,
        owner=owner,
        decisions=[row(decision) for decision in checkpoint.decisions if decision.kind != CLOSE],
        history=[row(decision) for decision in checkpoint.history if decision.kind != CLOSE],
        closings=[row(decision) for decision in checkpoint.decisions if decision.kind == CLOSE],
        closing_history=[
            row(decision) for decision in checkpoint.history if decision.kind == CLOSE
        ],
        chains=list(chains),
        paths=paths,
        local_path=local_path,
        stale_since=dict(checkpoint.stale_since),
        link_bands=dict(checkpoint.link_bands),
        pins=dict(checkpoint.pins),
        annotations=list(checkpoint.annotations),
        unanswered=sorted(checkpoint.unanswered),
        heard=None if checkpoint.heard is None else sorted(checkpoint.heard),
        signers=dict(sorted(checkpoint.signers.items())),
        policies=_policy_rows(checkpoint.policies),
        failover_lists=_policy_rows(checkpoint.failover_lists),
        has_all_policies=checkpoint.has_all_policies,
        writers=[_Writer.of(*row) for row in sorted(checkpoint.writers.items())],
    )
    data, fits = _packed(document)
    if not fits:
        document.annotations = []  # They only serve a warning.
        data, fits = _packed(document)
    if not fits:
        # Probes can find working ports again, so those must never crowd out a decision.
        for path in document.paths.values():
            failing = {row[:2] for row in path.ports if row[4]}
            failing.update(row[:2] for row in path.endpoints)
            path.ports = [row for row in path.ports if row[:2] in failing]
        data, fits = _packed(document)
    while not fits and (document.policies or document.failover_lists):
        # One team's huge annotations must crowd out neither decisions nor the policies of others.
        rows = max(document.policies, document.failover_lists, key=lambda rows: len(str(rows)))
        rows.sort(key=lambda row: len(str(row)))
        del rows[len(rows) * 3 // 4 :]
        document.has_all_policies = False
        data, fits = _packed(document)
    if not fits:
        message = f"the decisions need {len(data)} bytes and do not fit into a ConfigMap"
        cure = f"repeat them with fewer operator certificates; {len(chains)} are in use"
        raise CheckpointError(message, cure=cure, code="checkpoint_too_large")
    return {KEY: data}


def _packed(document: _Document) -> tuple[bytes, bool]:
    """Return the compressed document, and whether it is within the limits."""
    text = document.model_dump_json().encode()
    data = gzip.compress(text, compresslevel=6, mtime=0)
    return data, len(data) <= MAX_BYTES and len(text) <= MAX_EXPANDED_BYTES


def _cluster_of(owner: str) -> str:
    return owner.rpartition("/")[2]


def decode(entries: Mapping[str, bytes], owner: str) -> Checkpoint:
    """Parse a ConfigMap's entries or raise :class:`CheckpointError`. Verifies no signature."""
    if not entries:
        return Checkpoint()
    if KEY not in entries:
        raise _foreign(f"it has other data and no {KEY}")
    try:
        document = _parse(entries[KEY])
        decisions, history = (
            [parse(row | {"chain": document.chains[row["chain"]]}) for row in rows]
            for rows in (
                document.decisions + document.closings,
                document.history + document.closing_history,
            )
        )
    except (OSError, EOFError, zlib.error, ValueError, LookupError, TypeError, InputError) as error:
        raise CheckpointError("it is corrupt", cure=_DELETE) from error
    if document.owner != owner:
        raise _foreign(f"it belongs to {document.owner[:130]!r}, not to {owner!r}")
    paths = {name: path.restored() for name, path in document.paths.items()}
    if document.local_path is not None:
        paths[_cluster_of(owner)] = document.local_path.restored()
    return Checkpoint(
        decisions=tuple(sorted(decisions, key=attrgetter("topic"))),
        history=tuple(sorted(history, key=attrgetter("at", "order", "content"))),
        paths=paths,
        stale_since=document.stale_since,
        link_bands=document.link_bands,
        pins={name: Pin(*row) for name, row in document.pins.items()},
        annotations=tuple(SavedAnnotation(*row) for row in document.annotations),
        unanswered=frozenset(document.unanswered),
        heard=None if document.heard is None else frozenset(document.heard),
        signers={name: Signer(*row) for name, row in document.signers.items()},
        policies=_from_policy_rows(document.policies),
        failover_lists=_from_policy_rows(document.failover_lists),
        has_all_policies=document.has_all_policies,
        writers=dict(row.restored() for row in document.writers),
    )


def _parse(data: bytes) -> _Document:
    with gzip.GzipFile(fileobj=io.BytesIO(data)) as stream:
        text = stream.read(MAX_EXPANDED_BYTES + 1)
    if len(text) > MAX_EXPANDED_BYTES:
        message = f"it expands to more than {MAX_EXPANDED_BYTES >> 20} MiB"
        raise CheckpointError(message, cure=_DELETE, code="checkpoint_too_large")
    fields = orjson.loads(text)
    if fields["version"] > VERSION:
        message = f"it has format version {fields['version']}, and this agent reads {VERSION}"
        cure = f"upgrade the agent, or {_DELETE}"
        raise CheckpointError(message, cure=cure, code="checkpoint_newer")
    return _Document.model_validate(fields)


def _foreign(message: str) -> CheckpointError:
    cure = "delete the ConfigMap if nothing else uses it, or change lease.namespace"
    return CheckpointError(message, cure=cure, code="checkpoint_foreign")
