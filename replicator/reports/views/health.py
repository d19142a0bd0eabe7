"""An agent's readiness, liveness and reported problems."""

from collections import defaultdict
from collections.abc import Iterable
from typing import Protocol, cast

from clusters.base import ClusterHealth
from clusters.runtime.fairness import in_turns, names_in_turns, namespaces_of
from clusters.runtime.problem import Code, Problem
from replicator.formats.errors import ErrorText
from replicator.gossip.origins.quota import OVER_QUOTA
from replicator.gossip.replication.clocks import clock_problems
from replicator.gossip.replication.receiving import mismatch_problems
from replicator.gossip.replication.session import clock_offsets
from replicator.reports.diagnosis.codes import Trait, rule_of
from replicator.reports.views.directory_overlaps import DirectoryOverlaps
from replicator.reports.views.ignored_inputs import IgnoredInputs
from replicator.reports.views.view import Components, View
from replicator.units import spoken

_SHEDDING = "the agent is overloaded and rejects new clusters that are not configured as peers"
_SHEDDING_CURE = "give the agent more CPU, or find the churn with `replicator watch`"
_MAX_PER_CODE = 20
"""Maximum problems listed per code; a cluster can cause one for each service it exports."""


def readable(all_problems: Iterable[Problem]) -> list[Problem]:
    """Keep some problems of each code, from each namespace in turn, and count the rest."""
    by_code = defaultdict[Code, list[Problem]](list)
    for problem in all_problems:
        by_code[problem.code].append(problem)
    shown = list[Problem]()
    counts = list[Problem]()
    for code, problems in by_code.items():
        shown += in_turns(problems, lambda problem: namespaces_of(problem.services))[:_MAX_PER_CODE]
        if rest := len(problems[_MAX_PER_CODE:]):
            counts.append(Problem(code, f"{rest} more of this kind ({code})", count=rest))
    return shown + counts


def problem_rows(problems: Iterable[Problem], *, warnings: bool = False) -> list[ErrorText]:
    """Return the ``problems`` of the status document, or its ``warnings``."""
    chosen = (
        problem
        for problem in problems
        if (Trait.WARNING in rule_of(problem.code).traits) == warnings
    )
    return [cast("ErrorText", problem.to_json()) for problem in chosen]


def outdated_view(source: ClusterHealth) -> list[Problem]:
    """Report the impact of failing watches, with the error of the one that is furthest behind."""
    behind = [resource for resource in source.resources if resource.outdated_seconds is not None]
    if not behind:
        return []
    worst = max(behind, key=lambda resource: resource.outdated_seconds or 0.0)
    message = (
        f"the agent's view of this cluster may be outdated by {spoken(worst.outdated_seconds or 0)}"
        f" ({', '.join(resource.name for resource in behind)}), so local changes may not be"
        " replicated or cause a failover"
    )
    return [Problem("view_outdated", message, worst.error or "")]


class Reporter(Protocol):
    """A component that can have problems."""

    def problems(self) -> Iterable[Problem]:
        """Return the current problems."""
        ...


class Health(View):
    """Collects health information from an agent's components."""

    def __init__(self, parts: Components) -> None:
        super().__init__(parts)
        self.ignored = IgnoredInputs(parts)
        is_directory = self.config.source.kind == "directory"
        overlaps = DirectoryOverlaps(self.inventory) if is_directory else None
        optional = self.imports.companions, parts.connections, parts.xds, overlaps
        self.reporters = tuple(reporter for reporter in optional if reporter is not None)

    def ready(self) -> tuple[bool, list[str]]:
        """Return whether the agent is ready, and the reasons if not.

        Readiness ignores peers. Otherwise new clusters would deadlock, because their Services route
        only to ready agents. It also ignores an API server outage, in which xDS clients and
        operators must still reach the leader.
        """
        checks = {
            "draining": self.links.draining,
            "source_not_listed": not self.local.source.health().synced,
            "nothing_published": self.replica.own.head is None,
            "journal_failing": self.publisher.failing is not None,
        }
        reasons = [reason for reason, holds in checks.items() if holds]
        return not reasons, reasons

    def healthy(self) -> tuple[bool, list[str]]:
        """Return whether the process is healthy, and the reasons if not."""
        names = [f"watch_task_failed: {name}" for name in self.local.source.health().failed_tasks]
        return not names, names

    def problems(self) -> list[Problem]:
        """Return the problems that need an operator's attention, each with a hint."""
        problems = self._journal_problems() + self.parts.agent.gates.problems()
        if self.leadership is not None:
            problems += self.leadership.problems()
        problems += outdated_view(self.local.source.health())
        sessions = self.replica.sessions.values()
        me = self.replica.me.cluster
        problems += self.tls.problems()
        problems += self._problems_of(self.ignored)
        problems += clock_problems(clock_offsets(sessions, me))
        problems += self.replica.writers.problems(self.clock.monotonic())
        problems += self.replica.identities.problems(self.clock.monotonic())
        problems += mismatch_problems(self.replica.remotes)
        problems += self.replica.receiving.problems()
        problems += self._quotas()
        problems += self._problems_of(self.failover)
        problems += self.replica.decisions.problems(self.clock.wall_ns())
        problems += self.links.shares.problems(self.clock.monotonic())
        if self.links.load.shedding:
            problems.append(Problem("shedding", _SHEDDING, _SHEDDING_CURE))
        me = self.replica.me.cluster
        decisions = self.replica.decisions
        if decisions.forgotten(me):
            problems.append(decisions.refusal(me).as_problem())
        imports = self.imports
        for part in (imports.planner, imports.writer, imports.shadow, *self.reporters):
            problems += [] if part is None else self._problems_of(part)
        return readable([*problems, *imports.defects.problems()])

    def _journal_problems(self) -> list[Problem]:
        errors = filter(None, (self.publisher.obstacle(), self.parts.agent.recorder.obstacle()))
        problems = (Problem("journal_failing", error.message, error.cure) for error in errors)
        return list(dict.fromkeys(problems))

    def _problems_of(self, part: Reporter) -> list[Problem]:
        task = f"listing the problems of {type(part).__name__}"
        return self.defects.attempt(task, None, lambda: [*part.problems()]) or []

    def _quotas(self) -> list[Problem]:
        """Report clusters near their quota, and local services that are not fully exported."""
        own = self.replica.own
        quota = self.replica.own.quota
        problems = quota.problem(own.origin, own.index.use)
        for origin, remote in sorted(self.replica.remotes.items()):
            problems += quota.problem(origin, remote.index.use)
        if own.left_out:
            message = f"quota exceeded; Services not fully exported: {len(own.left_out)}"
            cure = "export fewer endpoints, or raise limits.quota in every agent"
            problems.append(Problem(OVER_QUOTA, message, cure))
        for group in names_in_turns(own.unfit):
            message = f"{group} is not fully exported: other clusters would reject part of it"
            cure = "export fewer or shorter labels and annotations in its ServiceExport"
            problems.append(Problem("unfit_export", message, cure))
        return problems
