"""Collects what an agent knows about one service, for :mod:`..diagnosis.trace`."""

from collections.abc import Iterator
from dataclasses import replace
from typing import cast

from clusters.model import Endpoints, ExportValidity, LocalService, Manifest, ServiceKey
from clusters.multicluster.offer import read_offer
from clusters.multicluster.plan import observed_of
from clusters.multicluster.service_import import allocated_families
from clusters.names import derived_name, is_of_global_service, is_ours, source_cluster_of
from clusters.policy import BACKEND, REST
from clusters.reading.global_service import NODE_LOCAL
from clusters.reading.opt_in import BAD_ANNOTATION, EXPORT_ANNOTATION, GLOBAL_ANNOTATION
from clusters.settings import ExportMode
from replicator.agent.local_cluster import LocalCluster
from replicator.config import Config
from replicator.failover.controllers.notices.coverage_gaps import uses_of
from replicator.failover.controllers.own_slices import serving_addresses
from replicator.failover.controllers.router import Preview
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.probing.groups import ServicePort
from replicator.failover.probing.prober import Prober
from replicator.failover.probing.refusals import refusing_ports
from replicator.failover.routing.model import DataPath, Output, Reachability, Route
from replicator.failover.routing.reasons import UNREACHABLE_REASONS
from replicator.failover.routing.uses import ANY_USE, Use, served_uses
from replicator.formats.errors import ErrorText
from replicator.formats.explain import OptInKeys
from replicator.gossip.replication.session import LAGGING_RELAYED_SECONDS
from replicator.reports.diagnosis.family_advice import ClientService
from replicator.reports.diagnosis.steps import Step, Trace
from replicator.reports.diagnosis.trace import Offer, ServiceFacts
from replicator.reports.views.failed_opt_ins import REASONS, FailedOptIns
from replicator.reports.views.probed_ports import doubts_of

_NONE = Endpoints()
_MAKE_GLOBAL = f'annotate the Service with {GLOBAL_ANNOTATION}: "true"'


class FactReader:
    """Reads services at one instant. Create one for each response."""

    def __init__(self, config: Config, local: LocalCluster, prober: Prober) -> None:
        self._config = config
        self._here = config.cluster
        self.refusing = {name: refusing_ports(path.table) for name, path in prober.monitors.items()}
        self._monitors = prober.monitors
        self.planner = local.imports.planner
        writer = local.imports.writer
        self._inventory = self.planner.inventory
        self._failed = FailedOptIns(local)
        self.kept = local.exporter.kept
        self.failing = set() if writer is None else writer.all_blocked()
        self.waiting = {} if writer is None else writer.waiting
        remote_view = self._inventory.remote_view
        self.doubts = doubts_of(self.planner.router, prober)
        self.update_indexes()
        self._clusters = sorted([self._here, *self._inventory.remote_clusters()])
        self._known = {self._here, *remote_view.heard_at(), *self._inventory.written_clusters()}
        self._heard = {self._here} | {
            name
            for name, heard_at in remote_view.heard_at().items()
            if heard_at is not None and (remote_view.staleness(name) or 0) < LAGGING_RELAYED_SECONDS
        }

    def update_indexes(self) -> None:
        """Call this after other tasks have run: an index that a snapshot replaced is unusable."""
        self.indexes = {
            remote.origin: remote.index for remote in self._inventory.remote_view.remotes()
        }

    def read(self, key: ServiceKey, *, after_failover: bool = False) -> Iterator[ServiceFacts]:
        """Yield the facts of each output, or what they would be without the local pods."""
        view = self._inventory.read(key)
        router = self.planner.router
        if after_failover:
            view = replace(view, local=replace(view.local, endpoints=_NONE))
        outputs = router.outputs(view)
        if not self._inventory.settings.mcs:
            outputs = outputs or (Output.DISCOVERY,)
        elif not outputs and self._inventory.is_import_frozen(key):
            return
        elif Output.GLOBAL not in outputs and (
            not outputs or view.local.global_service or _typo(view.local)
        ):
            outputs = (Output.GLOBAL, *outputs)
        for output in outputs:
            yield self._facts(view, output, router.preview(view, output))

    def gaps(self, key: ServiceKey) -> set[Use]:
        """Return the IP families and ports for which some clients have no endpoint."""
        return {use for facts in self.read(key) for use in facts.uses - facts.served}

    def present_routes(self, key: ServiceKey) -> list[Route]:
        """Return the routes for the present inputs. Recorded routes may lag behind them."""
        view = self._inventory.read(key)
        router = self.planner.router
        return [router.preview(view, output).route for output in router.outputs(view)]

    def could_fill_gap(self, key: ServiceKey) -> bool:
        """Whether any pod, even an unready or hidden one, has a port or family that is unserved."""
        hidden = [index.hidden_endpoints(key) for index in self.indexes.values()]
        for facts in self.read(key):
            missing = facts.uses - facts.served
            pods = [*hidden, *(offer.published for offer in facts.offers)]
            if served_uses(missing, pods) or served_uses(missing, pods, ready=False):
                return True
        return False

    def is_probed(self, cluster: str, key: ServiceKey) -> bool:
        """Whether probes are sent to a service in a cluster."""
        monitor = self._monitors.get(cluster)
        service = monitor and monitor.table.services.get(key)
        return bool(service and service.size)

    def refuses(self, cluster: str, key: ServiceKey) -> bool:
        """Whether a port of a service refuses probes in a cluster, and has never accepted one."""
        return any(port.service == key for port in self.refusing.get(cluster, ()))

    def accepted_in(self, key: ServiceKey) -> set[str]:
        """Return the clusters in which probes remember that a port of a service has accepted."""
        return {
            cluster
            for cluster, monitor in self._monitors.items()
            if (service := monitor.table.services.get(key))
            and any(port.ever_accepted for port in service.ports.values())
        }

    def opt_in(self, key: ServiceKey) -> OptInKeys:
        """Say why a service is not exported or not global, for an explanation."""
        cure, cause = self.export_advice(key)
        failed = [cast("ErrorText", problem.to_json()) for problem in self._failed.about(key)]
        return {"export_cure": cure, "export_cause": cause, "failed_opt_ins": failed}

    def export_advice(self, key: ServiceKey) -> tuple[str, str]:
        """Return how to export a service, and the cause if that is not a Service with ready pods.

        Both are empty if nothing suggests an export. The source has no Service of an excluded
        namespace, so this reveals nothing about those.
        """
        local = self._inventory.source.local(key)
        if local.opts_out:
            return "", ""
        if local.export is None and key in self.kept:
            cure = "correct the file, which `replicator doctor` names"
            return cure, f"a source file in {self._here} has been invalid since its agent started"
        if local.export_validity is ExportValidity.VALID or local.export is not None:
            return self._export_cure(local), ""
        is_missing = local.export_validity is ExportValidity.NO_SERVICE
        failed = next((item for item in local.skipped if item.reason in REASONS), None)
        if failed is None:
            return "", ""
        cause = f"the Service in {self._here} has the type ExternalName"
        if is_missing:
            cause = f"the ServiceExport in {self._here} has no Service of its name"
        return (failed.detail or "").rpartition("; ")[2], cause

    def _export_cure(self, local: LocalService) -> str:
        is_unexported = local.export is None and local.export_validity is ExportValidity.VALID
        if not is_unexported or not Endpoints.of(local.endpoints).ready:
            return ""
        export = "create a ServiceExport with the Service's name"
        if self._config.source.export is ExportMode.ANNOTATED:
            export = f'annotate the Service with {EXPORT_ANNOTATION}: "true"'
        exports = self._inventory.remote_view.exports(local.key)
        if not exports:
            return _typo(local) or f"{_MAKE_GLOBAL}, or {export}"
        is_imported = any(read_offer(name, offered) for name, offered in exports.items())
        return _typo(local) or (export if is_imported else _MAKE_GLOBAL)

    def _facts(self, view: ServiceView, output: Output, preview: Preview) -> ServiceFacts:
        uses = uses_of(view, output)
        service = view.global_service(output)
        offers = [self._offer(view, output, preview, name) for name in self._clusters]
        is_written = not output.is_pulled
        barrier = next(self._barriers(view, output), None) if is_written else None
        write_fails = is_written and view.key in self.failing
        if barrier or write_fails:
            served = self._served_as_written(view, output, offers)
        else:
            served = served_uses(uses, (offer.routed for offer in offers))
        missing_backend = ""
        if service and any(remark.reason == "BackendNotFound" for remark in service.remarks):
            missing_backend = service.backend or ""
        listed = preview.route.policy.failover.order
        unknown = tuple(name for name in listed if name != REST and name not in self._clusters)
        return ServiceFacts(
            self._here,
            uses,
            served,
            offers,
            barrier,
            unknown,
            missing_backend,
            write_fails,
            skipped=_skipped_addresses(view.local),
            has_services=self._inventory.settings.mcs,
            client_service=_client_service(view, output) if uses - served else ClientService(),
        )

    def _served_as_written(
        self, view: ServiceView, output: Output, offers: list[Offer]
    ) -> set[Use]:
        """Return what the existing objects serve, for a route that is not in effect."""
        target = self._inventory.target
        service = view.local.global_service
        objects = list(target.owned(view.key) if target else ())
        if _is_node_local(view, output):
            objects = [manifest for manifest in objects if _may_be_on_local_nodes(view, manifest)]
        needs_ip = output is Output.IMPORT and view.imported and not view.imported.headless
        if needs_ip and not any(manifest["kind"] == "Service" for manifest in objects):
            return set()
        uses = uses_of(view, output)
        served = set[Use]()
        written = set[str]()
        for manifest in objects:
            addresses = serving_addresses(manifest)
            if addresses and not is_ours(manifest):  # Another importer's, in shadow mode.
                served.update(use for use in uses if use[0] in {"", manifest.get("addressType")})
            elif addresses and is_of_global_service(manifest) == (output is Output.GLOBAL):
                written |= addresses
        # An outdated slice may list pods that are gone or unreachable.
        live = (pod for offer in offers if not offer.unreachable for pod in offer.usable)
        served |= served_uses(uses, [Endpoints(pod for pod in live if pod.address in written)])
        if output is not Output.IMPORT and not (service and service.backend):
            served |= served_uses(uses, [Endpoints.of(view.local.endpoints)])
        return served

    def _barrier(self, message: str, cure: str, step: Step = Step.NOT_IMPORTED) -> Trace:
        is_fault = step is Step.NOT_IMPORTED
        return Trace(step, (self._here,), message, f"in {self._here}, {cure}", is_fault)

    def _barriers(self, view: ServiceView, output: Output) -> Iterator[Trace]:
        """Yield what keeps every remote endpoint from the clients."""
        key = view.key
        here = self._here
        service = view.global_service(output)

        filters = {"target": self._config.target.namespaces}
        if output is Output.GLOBAL:
            filters["source"] = self._config.source.namespaces
        for side, namespaces in filters.items():
            if not namespaces.admits_service(key):
                message = f"{side}.namespaces of {here} excludes {key.namespace}"
                yield self._barrier(message, f"include {key.namespace} in {side}.namespaces")
        if key in self.waiting:
            message = f"the namespace {key.namespace} is missing or terminating in {here}"
            yield self._barrier(message, "create the namespace", Step.NOT_OPTED_IN)
        if output is Output.GLOBAL and view.local.export_validity is not ExportValidity.VALID:
            message = f"{here} has neither a global Service nor a ServiceImport of that name"
            cure = f'create the Service with the annotation {GLOBAL_ANNOTATION}: "true"'
            yield self._barrier(message, cure, Step.NOT_OPTED_IN)
        if output is Output.GLOBAL and service is None:
            message = f"the Service in {here} lacks the annotation {GLOBAL_ANNOTATION}"
            yield self._barrier(message, _typo(view.local) or _MAKE_GLOBAL, Step.NOT_OPTED_IN)
        if service and service.closed:
            message = f"another controller manages the Service's endpoints in {here}"
            yield self._barrier(message, f"move them to a second Service, and name it in {BACKEND}")
        if _is_node_local(view, output):
            message = "internalTrafficPolicy Local excludes all imported endpoints"
            where = f"the Service in {here}" if service else "the exported Services"
            yield Trace(Step.NOT_IMPORTED, (here,), message, f"set it to Cluster on {where}")
        if not self.planner.renderer.writes(key):
            message = f"the agent of {here} is in shadow mode"
            yield self._barrier(
                message, "add the namespace to target.canary, or set target.mode to mcs"
            )

    def _offer(self, view: ServiceView, output: Output, preview: Preview, name: str) -> Offer:
        key = view.key
        index = self.indexes.get(name)
        part = preview.route.clusters.get(name)
        usable = preview.inputs.endpoints.get(name, _NONE)
        published = Endpoints.of(view.remote.get(name) or usable)
        export = index.export(key) if index else None
        if name == self._here:
            export = view.local.export if output is Output.IMPORT else view.local.routed
            if name in preview.inputs.endpoints:
                published = Endpoints.of(view.local.endpoints)
        hidden_by = ""
        if index and index.hides_ready(key):
            hidden_by = "accept" if export is None else "networks"
        if output is Output.IMPORT and export and not read_offer(name, export):
            export = None  # A global Service is no part of an import.
            published = usable
        routed = part.endpoints if part else _NONE
        overlapping = published if view.overlaps else _NONE
        # The route gives a drain as its reason even if the cluster is unreachable too.
        undrain = self._undrain(name, key)
        path = self.planner.router.paths.get(name, DataPath())
        is_dark = bool(undrain) and path.state is Reachability.UNREACHABLE
        writer = preview.inputs.only_cluster
        return Offer(
            cluster=name,
            published=published,
            usable=usable,
            routed=routed,
            exported=export is not None,
            known=name in self._known,
            heard=name in self._heard,
            listed=name == self._here or preview.route.policy.failover.permits(name),
            hidden_by=hidden_by,
            overlaps=any(pod.ready and pod.address in view.overlaps for pod in overlapping),
            undrain=undrain,
            unreachable=is_dark or (part is not None and part.reason in UNREACHABLE_REASONS),
            refusing=self._refused_uses(name, key, routed),
            other_writer="" if writer == name else writer,
        )

    def _undrain(self, cluster: str, key: ServiceKey) -> str:
        rules = self._inventory.remote_view.rules
        if not rules.traffic(cluster, key).last:
            return ""
        is_whole = rules.traffic(cluster, ServiceKey("", "")).last
        return cluster if is_whole else f"{cluster} --service {key}"

    def _refused_uses(self, cluster: str, key: ServiceKey, routed: Endpoints) -> dict[Use, int]:
        """Return the uses for which every ready endpoint has a refusing port."""
        refusing = self.refusing.get(cluster, set())
        refused = dict[Use, int]()
        working = set[Use]()
        if refusing:
            for ports, family, ready in routed.census:
                if not ready:
                    continue
                for port in ports or ():
                    name = (port.name, port.protocol)
                    number = port.port or 0
                    uses = ANY_USE, ("", name), (family, name)
                    if port.protocol == "TCP" and ServicePort(key, number, family) in refusing:
                        refused |= dict.fromkeys(uses, number)
                    else:
                        working.update(uses)
        return {use: number for use, number in refused.items() if use not in working}


def _client_service(view: ServiceView, output: Output) -> ClientService:
    merged = view.imported.effective if view.imported else None
    if output is not Output.IMPORT or merged is None:
        return ClientService(view.families(output))
    return ClientService(
        allocated_families(observed_of(view.key, view.owned).derived),
        ServiceKey(view.key.namespace, derived_name(view.key)),
        {name: offer.families for name, offer in merged.offers.items()},
    )


def _skipped_addresses(local: LocalService) -> tuple[str, ...]:
    """Return why addresses are left out. The slice of an idle Service merely has no ports."""
    return tuple(
        item.reason.replace("_", " ")
        for item in local.skipped
        if item.address or item.reason in {"fqdn", "address_type", "bad_port", "bad_ports"}
    )


def _typo(local: LocalService) -> str:
    """Describe a failed attempt to opt in, with its fix."""
    return next((item.detail or "" for item in local.skipped if item.reason == BAD_ANNOTATION), "")


def _may_be_on_local_nodes(view: ServiceView, manifest: Manifest) -> bool:
    return manifest["kind"] != "EndpointSlice" or source_cluster_of(manifest) == view.cluster


def _is_node_local(view: ServiceView, output: Output) -> bool:
    if output is Output.IMPORT and view.imported and not view.imported.headless:
        return view.imported.spec.get("internalTrafficPolicy") == "Local"
    service = view.global_service(output)
    return service is not None and not service.headless and NODE_LOCAL in service.remarks
