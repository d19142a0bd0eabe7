"""Builds the response of ``replicator explain``: a service's routes and each endpoint's history.

Written state is read from the target's objects, and the reasons for it from the routes.
"""

from collections.abc import Collection, Iterator, Mapping
from functools import cache, partial
from itertools import groupby, islice
from operator import attrgetter, itemgetter
from typing import NamedTuple

from clusters.model import Endpoint, ExportValidity, Manifest, ServiceKey
from clusters.names import source_cluster_of
from clusters.slices.observed import observe
from clusters.slices.plan import MOST_PORT_SETS
from crdt import Stamp, Version
from replicator.agent.feed import Committed, Removed
from replicator.failover.controllers.shadow import OURS, ShadowDifference
from replicator.formats.endpoints import PastRoutes, RouteChanges, RouteTimeline
from replicator.formats.explain import ExplainedEndpoint, Explanation
from replicator.formats.explain_probe import ProbeReport
from replicator.formats.items import item_of
from replicator.formats.status import Difference
from replicator.gossip.origins.elements import (
    address_of,
    elements_at,
    endpoint_of,
)
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.origins.service_index import MOST_SHOWN
from replicator.gossip.protocol.signatures import signing_key
from replicator.reports.views.explain_probe import probe_service
from replicator.reports.views.explain_routes import LACKS_FAMILY, ServiceRoutes
from replicator.reports.views.ignored_manifests import manifest_problems
from replicator.reports.views.past_routes import page_of_routes
from replicator.reports.views.route_history import latest_changes, timelines_of
from replicator.reports.views.traces import failover_obstacle, trace_of
from replicator.reports.views.view import View
from replicator.units import listed, moment, spoken

_MAX_ENDPOINTS = 100
"""Per cluster and response."""
_MAX_ADDRESSES = 10
"""Per sentence."""
_FROZEN_IMPORT = (
    "The agent cannot list the ServiceExports or ServiceImports, so its imports keep their last "
    "endpoints. Run `replicator doctor` for the error."
)
_PENDING = "the write is pending"
type _Origin = OwnOrigin | RemoteOrigin


class Written(NamedTuple):
    """An EndpointSlice that contains an address."""

    object: str
    version: str
    ready: bool
    serving: bool
    listed: bool
    """False if the slice has the address only in an annotation, where consumers do not see it."""


_Places = dict[tuple[str, str], list[Written]]
"""By cluster and address."""


class Explanations(View):
    """Explains services and endpoints as one agent sees them."""

    def explain(self, key: ServiceKey, address: str | None) -> Explanation:
        """Explain a service, or one of its addresses. Its internal errors are the first warning."""
        defects = self.defects
        explanation = defects.attempt("explaining", key, partial(self._explain, key, address))
        explanation = explanation or self._unexplained(key, address)
        explanation["warnings"][:0] = (f"{problem}." for problem in defects.problems(key))
        for cluster, keys in sorted(self.remote_view.unreadable.items()):
            if key in keys:
                explanation["warnings"].append(
                    f"An internal error keeps {cluster} from publishing {key}, so its last written "
                    f"endpoints stay in use. Run `replicator doctor` for the error."
                )
        return explanation

    def timelines(self, key: ServiceKey) -> tuple[RouteTimeline, RouteTimeline]:
        """Return a service's past routes, and the past verdicts on its endpoints."""
        return timelines_of(self.planner, key)

    def route_changes(self) -> RouteChanges:
        """Return the latest changes of all services' routes and verdicts."""
        return latest_changes(self.planner)

    def past_routes(self, since_ns: int, after: str) -> PastRoutes:
        """Return a page of the routes that were in force at or after ``since_ns``."""
        return page_of_routes(self.imports, since_ns, after)

    def _unexplained(self, key: ServiceKey, address: str | None) -> Explanation:
        return {
            "cluster": self.config.cluster,
            "namespace": key.namespace,
            "service": key.name,
            "service_exists": key in self.local.source.services(),
            "address": address,
            "unexplained": True,
            "endpoints": [],
            "told": [],
            "notes": ["routes and endpoints are not shown, because of an internal error"],
            "routes": [],
            "warnings": [],
            "last_known": {},
        }

    def _explain(self, key: ServiceKey, address: str | None) -> Explanation:
        places = self._places(key)
        endpoints = []
        notes = list(self._notes(key))
        if self.imports.companions is not None:
            notes += self.imports.companions.notes(key)
        routes = ServiceRoutes(self.routing, key)
        for origin in self._origins():
            elements = sorted(islice(of_service(origin, key, address), _MAX_ENDPOINTS))
            endpoints += [self._endpoint(origin, routes, element, places) for element in elements]
            if address is None and (size := origin.index.stated(key)) > _MAX_ENDPOINTS:
                shown = f"showing {_MAX_ENDPOINTS} of the {size} endpoints of {origin.origin}"
                notes.append(f"{shown}; name an address to see another")
        last_known = self._last_known(places, address)
        for cluster, addresses in last_known.items():
            notes.append(f"last known addresses of {cluster}: {listed(addresses, _MAX_ADDRESSES)}")
        if not endpoints and not last_known:
            removed = {} if address is None else self.feed.removed()
            notes = [*self._missing(key, address, removed), *notes]
        reader = self.facts()
        warnings = list(routes.warnings())
        if self.inventory.is_import_frozen(key):
            warnings.insert(0, _FROZEN_IMPORT)
        warnings += (
            f"{problem}." for problem in manifest_problems(self.config, self.local.source, key)
        )
        cause = trace_of(reader, key)
        if not cause and (obstacle := failover_obstacle(reader, key)):
            warnings.insert(0, f"Local {obstacle.prediction()}; {obstacle.cure}.")
        return {
            "cause": cause.row([key]) if cause else None,
            "unexplained": False,
            "out_of_use": routes.out_of_use(),
            **reader.opt_in(key),
            "cluster": self.config.cluster,
            "namespace": key.namespace,
            "service": key.name,
            "service_exists": self.local.source.local(key).export_validity
            is not ExportValidity.NO_SERVICE,
            "address": address,
            "endpoints": endpoints,
            "told": [*_summarize(endpoints, routes, shadowed=self._is_shadowed(key))],
            "notes": notes,
            "routes": routes.documents(),
            "warnings": warnings,
            "last_known": {
                cluster: addresses[:_MAX_ENDPOINTS] for cluster, addresses in last_known.items()
            },
        }

    def _last_known(self, places: _Places, address: str | None) -> dict[str, list[str]]:
        """Return the written addresses of clusters for which the replica has no state."""
        known = {self.config.cluster, *self.remote_view.heard_at()}
        addresses_by_cluster: dict[str, list[str]] = {}
        for cluster, written in places:
            if cluster not in known and address in {None, written}:
                addresses_by_cluster.setdefault(cluster, []).append(written)
        return addresses_by_cluster

    async def probe(self, key: ServiceKey, address: str | None) -> ProbeReport:
        """Connect once to a sample of a service's imported endpoints, without affecting routes."""
        router = self.router
        report = await probe_service(
            router,
            self.failover.settings.scope(),
            self.parts.dial,
            key,
            address,
            self.parts.mtu.packets,
            untestable=self.parts.mtu.untestable(),
        )
        for cluster in {row["cluster"] for row in (*report["results"], *report["skipped"])}:
            self.parts.mtu.start_again(cluster)
        return report

    def shadow(self) -> Iterator[Difference]:
        """Yield the differences between planned and existing slices, service by service."""
        shadow = self.imports.shadow
        removed = cache(self.feed.removed)
        differences = () if shadow is None else shadow.differences()
        for key, rows in groupby(differences, key=attrgetter("key")):
            batch = list(rows)
            absent = {
                difference.way.address
                for difference in batch
                if difference.side != OURS and not difference.elsewhere
            }
            absences = self._absences(key, absent, removed()) if absent else {}
            yield from [_difference(difference, absences) for difference in batch]

    def _absences(
        self, key: ServiceKey, addresses: Collection[str], removed: Removed
    ) -> dict[str, str]:
        """Say why each address is not written as ready, or would not be in shadow mode."""
        routes = ServiceRoutes(self.routing, key)
        places = self._places(key)
        reasons = dict[str, str]()
        for origin in self._origins():
            for element in of_service(origin, key, None):
                address = address_of(element)
                if address in addresses and address not in reasons:
                    endpoint, _ = self._published(origin, element)
                    why = self._why(origin, routes, element, endpoint, places)
                    if why is None and not endpoint.ready:
                        why = f"{origin.origin} reports it as not ready"
                    reasons |= {} if why is None else {address: why}
        for address in addresses:
            if address not in reasons:
                reasons[address] = next(self._missing(key, address, removed))
        return reasons

    def _origins(self) -> list[_Origin]:
        """Return all origins, the local one first."""
        remotes = self.replica.remotes
        return [self.replica.own, *(remotes[origin] for origin in sorted(remotes))]

    # ---- one endpoint --------------------------------------------------------------------------

    def _endpoint(
        self,
        origin: _Origin,
        routes: ServiceRoutes,
        element: bytes,
        places: _Places,
    ) -> ExplainedEndpoint:
        key = routes.key
        endpoint, stamp = self._published(origin, element)
        written = places.get((origin.origin, endpoint.address), [])
        why = self._why(origin, routes, element, endpoint, places)
        is_ready = any(place.ready for place in written)
        still_ready = (
            self._still_ready(origin.origin, endpoint.address, routes) if is_ready else None
        )
        committed, delivery = self._delivery(origin, stamp, routes.silence(origin.origin))
        version = Version(origin.elements.version.epoch, stamp)
        regions = self._committed_in(origin.origin, version)
        head = origin.head
        record = origin.record
        return {
            "item": item_of(key, endpoint, Stamp(stamp, origin.origin)),
            "cluster": origin.origin,
            "epoch": str(version.epoch),
            "head": None if head is None else str(Stamp(head.stamp, origin.origin)),
            "signed_by": None if record is None else signing_key(record),
            "committed_at": committed,
            "committed_in": regions,
            "written": [
                {"object": place.object, "version": place.version, "ready": place.ready}
                for place in written
            ],
            "why": why or still_ready,
            "told": [
                (
                    f"{endpoint.address} belongs to {origin.origin}; "
                    f"last reported: {_state(endpoint)}."
                ),
                f"It was published {self._at(stamp)}{_signature(origin)}.",
                f"Its stamp is {Stamp(stamp, origin.origin)}.",
                delivery,
                *_commit_status(regions),
                *self._write_status(written, endpoint, why, shadowed=self._is_shadowed(key)),
                *([] if still_ready is None else [f"It is {still_ready}."]),
            ],
        }

    @staticmethod
    def _published(origin: _Origin, element: bytes) -> tuple[Endpoint, int]:
        """Return an element's endpoint and timestamp."""
        entry = origin.elements.get(element)
        assert entry is not None  # noqa: S101 - the set and its index change together
        return endpoint_of(element, entry[1]), entry[0]

    def _at(self, stamp: int) -> str:
        seconds = max(0, self.clock.wall_ns() - stamp) * 1e-9
        return f"at {moment(stamp)}, {spoken(seconds)} ago"

    def _delivery(self, origin: _Origin, stamp: int, silence: str) -> tuple[str | None, str]:
        """Return the local commit time and a sentence about the replication path."""
        if isinstance(origin, OwnOrigin):
            return None, "This agent read it from the local cluster."
        session = self.replica.sessions.get(origin.source or 0)
        if silence:
            path = f"Cluster {origin.origin} {silence}"
        elif session is None:
            path = f"No peer currently delivers updates from {origin.origin}"
        elif session.cluster == origin.origin:
            path = f"Updates from {origin.origin} arrive directly"
        else:
            path = f"Updates from {origin.origin} arrive through {session.cluster}"
        commit = origin.commits.of(stamp)
        if commit is None:
            return None, f"{path}; this endpoint is older than the agent's commit history."
        after = f", {1e3 * commit.delay.of(stamp):.0f} ms after the change" if commit.delay else ""
        return str(commit.at), f"{path}; this one was committed here at {moment(commit.at)}{after}."

    def _committed_in(self, origin: str, version: Version) -> dict[str, bool | None]:
        """Return whether each remote cluster has committed a version; None if not connected."""
        has_committed: dict[str, bool | None] = dict.fromkeys(self.replica.remotes)
        for session in self.replica.sessions.values():
            advert = session.adverts.get(origin)
            if session.peer is not None and session.cluster != self.config.cluster:
                has_committed[session.cluster] = advert is not None and advert.version >= version
        if origin in has_committed:
            has_committed[origin] = True
        return dict(sorted(has_committed.items()))

    # ---- written objects -----------------------------------------------------------------------

    def _places(self, key: ServiceKey) -> _Places:
        """Index the written slices, or in shadow mode the planned ones, by cluster and address."""
        places = _Places()
        for manifest in self.inventory.owned(key):
            origin = source_cluster_of(manifest)
            metadata = manifest["metadata"]
            if manifest["kind"] != "EndpointSlice" or origin is None:
                continue
            name = f"EndpointSlice {metadata['namespace']}/{metadata['name']}"
            version = str(metadata.get("resourceVersion", ""))
            for unit in observe(manifest).units:
                serving = unit.ready or unit.serving or unit.fallback
                place = Written(name, version, unit.ready, serving, listed=not unit.omitted)
                for address in unit.addresses:
                    places.setdefault((origin, address), []).append(place)
        return places

    def _is_shadowed(self, key: ServiceKey) -> bool:
        shadow = self.imports.shadow
        return shadow is not None and not shadow.writes(key)

    @staticmethod
    def _write_status(
        written: list[Written], endpoint: Endpoint, why: str | None, *, shadowed: bool
    ) -> Iterator[str]:
        is_written = "would be" if shadowed else "is"
        for place in written:
            version = f" (version {place.version})" if place.version else ""
            ready = "ready" if place.ready else "not ready"
            if endpoint.ready and place.serving and not place.ready:
                ready = "a fallback (serving and terminating, but not ready)"
            if place.listed:
                yield f"Here it {is_written} written as {ready} in {place.object}{version}."
            else:
                yield f"Here it {is_written} left out of the endpoints of {place.object}{version}."
        if why is not None:
            prefix = "Not ready here because" if written and endpoint.ready else "Not written here:"
            yield f"{prefix} {why}."

    def _why(
        self,
        origin: _Origin,
        routes: ServiceRoutes,
        element: bytes,
        endpoint: Endpoint,
        places: _Places,
    ) -> str | None:
        """Return the first reason why an endpoint is not written as published; None if it is."""
        written = places.get((origin.origin, endpoint.address))
        if not written:
            return next(self._unwritten(origin, routes, element))
        if endpoint.ready and not all(place.ready for place in written):
            reason = routes.turned_off(origin.origin, endpoint)
            return reason or self._pending(origin.origin, routes.key)
        return None

    def _unwritten(
        self, origin_set: _Origin, routes: ServiceRoutes, element: bytes
    ) -> Iterator[str]:
        origin = origin_set.origin
        key = routes.key
        if self.local.target is None:
            yield "this agent writes nothing (target.mode is none)"
        if origin == self.config.cluster:
            yield "local clients reach it through the Service itself"
        hidden = origin_set.index.hidden_by(element)
        if hidden is not None:
            yield f"it is excluded by {hidden}"
        if not self.config.target.namespaces.admits_service(key):
            yield f"target.namespaces excludes {key.namespace}"
        if overlap := routes.view.overlaps.get(address_of(element)):
            yield f"the local pod {overlap[1]} has the same address"
        yield from self._write_blockers(origin, key)
        if routes.withdrawn(origin):
            yield f"{origin} is stale, and the stale policy of {key} is withdraw"
        if not routes.view.outputs:
            missing = f"there is no Service {key} with the annotation replicator.dev/global"
            yield f"{missing}, and no ServiceImport"
        if routes.lacks_family(address_of(element)):
            yield LACKS_FAMILY
        reasons = [] if routes.has_no_port(origin) else [_PENDING]
        reasons.append("the clients' Service has none of its ports")
        if origin_set.index.stated(key) > MOST_PORT_SETS:
            reasons.append(f"{origin} exceeds {MOST_SHOWN} endpoints or {MOST_PORT_SETS} port sets")
        yield ", or ".join(reasons)

    def _write_blockers(self, origin: str, key: ServiceKey) -> Iterator[str]:
        writer = self.imports.writer
        planner = self.planner
        if writer is None:
            return
        if key in writer.waiting:
            yield f"the namespace {key.namespace} cannot be written ({writer.waiting[key]})"
        if key in planner.foreign_imports:
            yield "another controller manages the ServiceImport"
        if key in writer.failing:
            yield f"the last write failed: {writer.failing[key]}"
        if origin in planner.inventory.staleness.unconfirmed:
            yield f"no update from {origin} has arrived since this agent started"

    def _pending(self, origin: str, key: ServiceKey) -> str:
        return next(self._write_blockers(origin, key), _PENDING)

    def _still_ready(self, origin: str, address: str, routes: ServiceRoutes) -> str | None:
        """Say why an endpoint of an excluded cluster is written as ready."""
        if any(origin in routes.routes[output].active for output in routes.view.outputs):
            return routes.last_resort(origin)
        reason = routes.turned_off(origin)
        if reason and routes.leaves_ready(origin, address):
            return f"ready although {LACKS_FAMILY}"
        return reason and f"still ready although {reason}: {self._pending(origin, routes.key)}"

    # ---- the whole service ---------------------------------------------------------------------

    def _notes(self, key: ServiceKey) -> Iterator[str]:
        planner = self.planner
        target = self.local.target
        if self._is_shadowed(key):
            yield f"this agent does not write {key} (target.mode is shadow)"
        for blocker in self._write_blockers(self.config.cluster, key):
            yield f"the route may not be in effect, because {blocker}"
        for held in planner.withdrawals.held:
            if held.key == key:
                yield (
                    f"{held.cluster} was stale and then removed {held.removed} of {held.written} "
                    "addresses; they stay until guard.fresh_for has passed or you run "
                    f"`replicator release {held.cluster}`"
                )
        if target is not None:
            for manifest in target.owned(key):
                yield from _export_conflicts(manifest)
        for origin, error in self.replica.receiving.kept_out().items():
            yield f"updates from {origin} are rejected: {error.message}"

    def _missing(self, key: ServiceKey, address: str | None, removed: Removed) -> Iterator[str]:
        """Say why no endpoint is known: it was removed, never exported, or not received yet."""
        subject = str(key) if address is None else f"{address} of {key}"
        for event in removed.get((key, str(address)), {}).values():
            yield self._removal(subject, event)
        exporters = [
            origin.origin for origin in self._origins() if origin.index.export(key) is not None
        ]
        if address is None and exporters:
            yield f"{subject} is exported by {', '.join(exporters)} but has no endpoints"
        else:
            yield f"no cluster exports {subject}, as far as {self.config.cluster} knows"
        for skipped in self.local.source.local(key).skipped:
            if address in {None, skipped.address}:
                why = skipped.detail or skipped.reason
                yield f"{skipped.object} is not exported from this cluster: {why}"
        for cluster, remote in sorted(self.replica.remotes.items()):
            if not remote.known:
                yield f"nothing has been received from {cluster} yet"
        for cluster in self.replica.decisions.all_forgotten():
            if cluster != self.config.cluster:
                yield f"{cluster} is forgotten, so none of its endpoints are known here"

    def _removal(self, subject: str, event: Committed) -> str:
        origin = event.origin
        stamp = event.change.stamp
        if event.cause == "forgotten":
            return f"{subject} was dropped {self._at(event.at)}, because {origin} was forgotten"
        if event.cause == "resynced":
            return f"{origin} no longer had {subject} in a resync {self._at(event.at)}"
        return f"{origin} removed {subject} {self._at(stamp)} (stamp {Stamp(stamp, origin)})"


def of_service(origin: _Origin, key: ServiceKey, address: str | None) -> Iterator[bytes]:
    """Return an origin's endpoint elements for a service, optionally for one address only."""
    prefix = b"" if address is None else elements_at(origin.origin, key, address)
    return origin.index.beginning(key, prefix)


def _summarize(
    endpoints: list[ExplainedEndpoint], routes: ServiceRoutes, *, shadowed: bool
) -> Iterator[str]:
    """Return one sentence per cluster and endpoint state, largest group first.

    Addresses are listed for every group except the cluster's healthiest. Endpoints that fail
    probes share one sentence, and so do those of unreachable zones and nodes.
    """
    for cluster, rows in groupby(endpoints, key=itemgetter("cluster")):
        groups: dict[tuple[str, str, str | None], list[ExplainedEndpoint]] = {}
        short_reasons = routes.short_reasons(cluster)
        for row in rows:
            item = row["item"]
            why = row["why"] and short_reasons.get(row["why"], row["why"])
            written = row["written"]
            state = "ready" if item["ready"] else "not ready"
            state = "terminating" if item["terminating"] else state
            written_as = "ready" if all(place["ready"] for place in written) else "not ready"
            groups.setdefault((state, written_as if written else "", why), []).append(row)
        best = min(groups, key=lambda group: (group[0] != "ready", group[1] != "ready"))
        for group, same in sorted(groups.items(), key=lambda group: -len(group[1])):
            state, written_as, why = group
            objects = sorted({place["object"] for row in same for place in row["written"]})
            is_written = "would be written here" if shadowed else "written here"
            where = (
                f"{is_written} as {written_as} in {listed(objects, 1)}"
                if written_as
                else "not written here"
            )
            reason = "" if why is None else f": {why}"
            addresses = list(dict.fromkeys(row["item"]["address"] for row in same))
            named = (
                ""
                if group == best and why not in short_reasons.values()
                else f" Addresses: {listed(addresses, _MAX_ADDRESSES)}."
            )
            yield f"{cluster}: {len(same)} {state} there, {where}{reason}.{named}"


def _state(endpoint: Endpoint) -> str:
    state = "ready" if endpoint.ready else "not ready"
    if endpoint.terminating:
        state = "terminating"
    place = [f"pod {endpoint.pod}"] if endpoint.pod else []
    place += [f"zone {endpoint.zone}"] if endpoint.zone else []
    return ", ".join([state, *place])


def _export_conflicts(manifest: Manifest) -> Iterator[str]:
    if manifest["kind"] != "ServiceExport":
        return
    for condition in manifest.get("status", {}).get("conditions") or ():
        if condition["type"] == "Conflict" and condition["status"] == "True":
            yield f"the exports conflict: {condition['message']}"


def _signature(origin: _Origin) -> str:
    if origin.record is None:
        return ""
    return f", signed with key {signing_key(origin.record)}"


def _commit_status(regions: dict[str, bool | None]) -> Iterator[str]:
    for state, words in (
        (True, "Also committed in"),
        (False, "Not committed yet in"),
        (None, "Commit status is unknown (no direct connection) for"),
    ):
        names = [cluster for cluster, has in regions.items() if has is state]
        if names:
            yield f"{words} {', '.join(names)}."


def _difference(difference: ShadowDifference, absences: Mapping[str, str]) -> Difference:
    key = difference.key
    way = difference.way
    if difference.elsewhere:
        reason = (
            f"{'existing' if difference.side == OURS else 'planned'} slices "
            f"list it {difference.elsewhere}"
        )
    elif difference.side == OURS:
        reason = "no existing slice lists it"
    else:
        reason = absences[way.address]
    return {
        "namespace": key.namespace,
        "service": key.name,
        "name": way.name,
        "address": way.address,
        "port": way.port,
        "side": difference.side,
        "seconds": round(difference.seconds, 3),
        "reason": reason,
    }
