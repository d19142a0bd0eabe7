"""``doctor`` shows each service that has long had no endpoint, and blames nothing healthy.

What is healthy comes from the schedule, the modelled network and kube-proxy alone.
"""

from itertools import takewhile
from math import inf

from replicator.errors import UnreachableError
from replicator.reports.diagnosis.entries import entries_of
from replicator.reports.diagnosis.findings import with_findings
from replicator.reports.diagnosis.reports import diagnosis_of, examine
from testbed.world.kubernetes import NAMESPACE
from testbed.world.schedule import CLUSTERS, PROFILES
from tests.explorer.oracle.moves import Moves

_OF_AGENTS = {"api", "reject", "leader"}
_OF_LINKS = {"cut", "silence", "leader"}
_SHOWN_WITHIN_SECONDS = 30
_CLEARED_WITHIN_SECONDS = 5
_RECOVERY_SECONDS = 15
_OF_CLIENTS = {"services_affected", "clients_without_endpoints"}
_NO_LINK = UnreachableError("there is no link", cure="", code="no_link")


class Blame:
    """Judges a schedule in which each step is a fault, unless it sets an affinity."""

    def __init__(self, world, report):
        self._world, self._report = world, report
        steps = world.schedule.steps
        self._steps = [step for step in steps if not step.arguments[-1].startswith("affinity=")]
        self._served_at, self._unserved_at = {}, {}
        self._faulty_pods = set()
        self._moves = Moves(world, report)
        self.named = set()
        """The scopes of the first faults so far, and the services and faults that had to show."""

    def tick(self):
        world = self._world
        for fault in world.network.faults:
            pods = world.clusters[fault.cluster].pods
            self._faulty_pods |= {p for p in pods for name in CLUSTERS if fault.covers(name, p)}
        leaders = filter(world.agents.leads, CLUSTERS)
        views = {n: diagnosis_of(with_findings(world.agents[n].views.status())) for n in leaders}
        self._try_connections()
        for name in views:
            entries = self._doctor(name, views)
            if name in world.schedule.clients:
                self._check_shown(name, entries)
                self._moves.check(name, entries)
                self.named |= self._moves.judged
            faults = [entry for entry in entries if entry.exit_status or entry.services["failing"]]
            self.named.update(entry.scope for entry in faults[:1])
            for entry in faults:
                if not self._is_justified(entry) and not self._looks_isolated(name, entry):
                    self._report(f"blame/healthy-{entry.scope}", f"in {name}: {entry.lines()}")

    def _try_connections(self):
        world = self._world
        for name, cluster in world.clusters.items():
            for service in world.schedule.services:
                backends = cluster.backends(service, world.schedule.families[0])
                pods = [pod for backend in backends for pod in world.network.pods_behind(backend)]
                working = [pod for pod in pods if world.network.accepts(name, pod)]
                if working or (name, service) not in self._served_at:
                    self._served_at[name, service] = world.clock.now
                # Terminating pods still work, but "no ready endpoint" is already true.
                if not any(pod.state == "ready" for pod in working):
                    self._unserved_at[name, service] = world.clock.now

    def _check_shown(self, name, entries):
        """A service that has long been unserved is shown before every harmless warning."""
        harmful = takewhile(
            lambda entry: (
                entry.exit_status or entry.services["failing"] or entry.services["at_risk"]
            ),
            entries,
        )
        text = " ".join(
            f"{entry.subject} {entry.impact.partition(' served ')[0]}" for entry in harmful
        )
        for service in self._world.schedule.services:
            seconds = self._world.clock.now - self._served_at[name, service]
            if seconds >= _SHOWN_WITHIN_SECONDS and PROFILES[service].answers_probes:
                self.named.add(service)
                if f"{NAMESPACE}/{service}" not in text:
                    lines = [entry.lines() for entry in entries]
                    self._report("blame/not-shown", f"{service} in {name}: {lines}")

    def _is_justified(self, entry):
        now = self._world.clock.now
        begun = [step for step in self._steps if step.at <= now]
        if entry.scope != "service" or entry.code not in _OF_CLIENTS:
            is_faulty = any(self._is_faulty(entry, step) for step in begun)
            return is_faulty or self._is_recovering(entry)
        services = [part.removeprefix(f"{NAMESPACE}/") for part in entry.parts]
        has_failed = all(
            any(
                now - self._unserved_at.get((name, service), -inf) <= _CLEARED_WITHIN_SECONDS
                for name in entry.seen_in
            )
            for service in services
        )
        untouched = set(entry.clusters) - {step.cluster for step in begun}
        clusters = self._world.clusters
        return has_failed and not any(
            clusters[name].ready_pods(service) for name in untouched for service in services
        )

    def _is_recovering(self, entry):
        """A verdict on the replaced pods of a silent cluster outlasts the silence for a while."""
        world = self._world
        return (
            entry.code == "service_unreachable"
            and any(
                0 <= world.clock.now - episode.ended_at <= _RECOVERY_SECONDS
                for episode in world.episodes_of(entry.clusters[0], "silence")
            )
            and {part.removeprefix(f"{NAMESPACE}/") for part in entry.parts} <= self.named
        )

    def _looks_isolated(self, name, entry):
        """A cluster that has lost both others cannot tell that from a fault of its own."""
        actions = {"cut"} if entry.code == "cluster_unreachable" else {"cut", "silence"}
        begun = (step for step in self._steps if step.at <= self._world.clock.now)
        lost = {step.cluster for step in begun if step.action in actions}
        return (entry.scope, entry.clusters) == ("cluster", [name]) and {name, *lost} == {*CLUSTERS}

    def _doctor(self, at, views):
        """Run ``doctor`` in one cluster. It gets the views of the peers that it can reach."""
        is_cut = self._world.agents.network.is_cut
        linked = [name for name in views if name == at or not is_cut(at, name)]
        reports = {at: views[at]} | {n: views[n] if n in linked else _NO_LINK for n in CLUSTERS}
        return entries_of(reports, examine(reports), self._world.clock.wall_ns())

    def _is_faulty(self, entry, step):
        if entry.scope == "path":
            return step.cluster in entry.clusters and self._is_faulty_as_a_whole(entry, step)
        if entry.clusters != [step.cluster]:
            return False
        if entry.scope == "cluster":
            return self._is_faulty_as_a_whole(entry, step)
        if entry.scope == "agent":
            return step.action in _OF_AGENTS | _OF_LINKS
        if entry.scope == "service":
            faulty = {f"{NAMESPACE}/{pod.service}" for pod in self._faulty_pods}
            return faulty.issuperset(entry.parts)
        pods = [pod for pod in self._probed_pods(step) if getattr(pod, entry.scope) in entry.parts]
        return bool(pods) and self._faulty_pods.issuperset(pods)

    def _is_faulty_as_a_whole(self, entry, step):
        if entry.code in {"cluster_unreachable", "packet_loss"}:
            return self._faulty_pods.issuperset(self._probed_pods(step))
        return step.action in _OF_LINKS | _OF_AGENTS

    def _probed_pods(self, step):
        """Return the faulty cluster's pods that could show a part of it to be healthy."""
        pods = self._world.clusters[step.cluster].pods
        return [pod for pod in pods if PROFILES[pod.service].answers_probes]
