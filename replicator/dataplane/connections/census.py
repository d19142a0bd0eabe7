"""Asks the node agents for their state at intervals, and for their connections on request."""

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol

from clusters.errors import ClusterError
from clusters.runtime.clock import Clock, give_way, race
from clusters.runtime.fairness import names_in_turns
from replicator.dataplane.connections.coverage import Coverage
from replicator.dataplane.connections.dispatcher import Dispatcher
from replicator.dataplane.connections.former_routes import former_routes
from replicator.dataplane.connections.nodes import EXCLUDED, NO_TOKEN
from replicator.dataplane.connections.tally import Group, Tally
from replicator.dataplane.node_agent.flows import Socket
from replicator.dataplane.node_agent.report import MAX_ROWS, Report
from replicator.failover.controllers.router import Router
from replicator.failover.probing.result import Result
from replicator.formats.connections import (
    COUNT_LIFETIME_SECONDS,
    ConnectionCount,
    OpenConnections,
    Uncounted,
)
from replicator.formats.routing import ServiceSample

_PAUSE_SECONDS = 1.0
"""The shortest time between two rounds, however many clients ask for counts."""
_CLOSING_SECONDS = 3.0
_UNCOVERED_SECONDS = 10.0
_IDLE_SECONDS = 60.0
_NODES_PER_SECOND = 20
"""The rate of requests that nobody asked for, which lengthens the intervals in large clusters."""
_BATCH = 32
_NAMES = 5
_INTERNAL = "an internal error; see `replicator doctor`"
_NO_DIRECT = (
    "its node agent does not count the connections of ingress controllers and headless clients, "
    f"because they lead to more than {MAX_ROWS} destinations"
)


class Nodes(Protocol):
    """The node agents; see :class:`~replicator.dataplane.connections.nodes.NodeAgents`."""

    agents: frozenset[str]

    async def ask(
        self, token: bytes, take: Callable[[str, Report], None], *, count: bool
    ) -> dict[str, str]: ...

    async def connect(
        self, token: bytes, endpoint: Socket, *, full_handshake: bool = False
    ) -> dict[str, Result | None]: ...


@dataclass(slots=True)
class _Count:
    began: float
    groups: Counter[Group] = field(default_factory=Counter)
    uncounted: list[Uncounted] = field(default_factory=list)
    excluded: list[str] = field(default_factory=list)

    async def add(self, tally: Tally) -> None:
        for number, (group, connections) in enumerate(tally.groups(), 1):
            self.groups[group] += connections
            if number % _BATCH == 0:
                await give_way()
        if tally.uncounted:
            services = _sample([*map(str, tally.uncounted)])
            self.uncounted.append({"nodes": None, "services": services, "reason": _INTERNAL})


class NoCensus:
    """Stands in for :class:`Census` in a cluster without node agents."""

    has_node_agents = False

    def __init__(self, router: Router | None = None, *, source_directory: bool = False) -> None:
        self._router = router
        self._source_directory = source_directory

    def count(self, cluster: str, service: str, within: float | None) -> ConnectionCount:  # noqa: ARG002 - the interface
        return {
            "node_agents": False,
            "age_seconds": None,
            "items": [],
            "uncounted": [],
            "source_directory": self._source_directory,
            "former_routes": former_routes(self._router, cluster, service) if self._router else [],
        }


class Census:
    """The leader's knowledge of its cluster's node agents and open connections."""

    has_node_agents = True

    def __init__(
        self, router: Router, dispatcher: Dispatcher, nodes: Nodes, coverage: Coverage, clock: Clock
    ) -> None:
        self._router = router
        self._dispatcher = dispatcher
        self._nodes = nodes
        self._coverage = coverage
        self._clock = clock
        self._wanted = asyncio.Event()
        self._latest: _Count | None = None
        self._uncounted: set[str] | None = None
        """The nodes that may have connections which began before this leader's first route."""

    def count(self, cluster: str, service: str, within: float | None) -> ConnectionCount:
        """Return the latest count, and start another if it began over ``within`` seconds ago.

        An empty ``cluster`` or ``service`` selects all.
        """
        latest = self._latest
        age = None if latest is None else self._clock.monotonic() - latest.began
        if within is not None and (age is None or age > within):
            self._wanted.set()
        counted = ConnectionCount(node_agents=True, age_seconds=age, items=[], uncounted=[])
        if latest is not None:
            counted["items"] = _rows(latest.groups, cluster, service)
            counted["uncounted"] = list(latest.uncounted)
            counted["counts_direct"] = True
            if latest.excluded:
                counted["excluded_nodes"] = _sample(latest.excluded)
        # A complete and current count says more than the history does.
        is_current = age is not None and age <= COUNT_LIFETIME_SECONDS
        is_complete = is_current and not counted["uncounted"] and "excluded_nodes" not in counted
        if not is_complete and (former := former_routes(self._router, cluster, service)):
            counted["former_routes"] = former
        return counted

    async def run(self) -> None:
        """Run until cancelled."""
        asked_at: float | None = None
        while True:
            now = self._clock.monotonic()
            due = asked_at is None or now >= asked_at + self._interval
            if self._router.loaded and (due or self._wanted.is_set()):
                asked_at = now
                await self.step()
                await self._clock.sleep(_PAUSE_SECONDS)
            elif self._wanted.is_set():
                await self._clock.sleep(_PAUSE_SECONDS)
            else:
                await race(self._wanted.wait(), self._clock.sleep(_PAUSE_SECONDS))

    @property
    def _interval(self) -> float:
        seconds = _UNCOVERED_SECONDS if self._coverage.has_doubts else _IDLE_SECONDS
        if self._dispatcher.has_new_orders:
            seconds = _CLOSING_SECONDS
        return max(seconds, self._coverage.nodes / _NODES_PER_SECOND)

    async def step(self) -> None:
        """Ask every node agent once, with a count if one is wanted."""
        counting = self._wanted.is_set()
        began = self._clock.monotonic()
        tally = Tally(self._router, self._dispatcher)
        reports = dict[str, Report]()
        for number, key in enumerate(list(self._router.services()) if counting else (), 1):
            tally.attempt(key, partial(tally.include, key), "counting connections")
            if number % _BATCH == 0:
                await give_way()

        def take(node: str, report: Report) -> None:
            tally.add(report)
            reports[node] = report._replace(open=())

        count = _Count(began)
        try:
            silent = await self._nodes.ask(self._dispatcher.token, take, count=counting)
        except ClusterError as error:
            reason = f"the agent cannot list the nodes and their node agents: {error.message}"
            count.uncounted.append({"nodes": None, "services": None, "reason": reason})
            self._coverage.failed(reason)
        else:
            count.excluded = [node for node, why in silent.items() if why == EXCLUDED]
            silent = {node: why for node, why in silent.items() if why != EXCLUDED}
            incomplete = {node: _NO_DIRECT for node, report in reports.items() if not report.direct}
            count.uncounted += _by_reason(silent | incomplete)
            self._dispatcher.spare(self._nodes.agents)
            self._coverage.update(reports, silent, began)
            self._dispatcher.nodes = self._coverage.nodes
            self._await_first_count(reports.keys(), silent.keys(), was_counted=counting)
            if NO_TOKEN in silent.values():
                self._dispatcher.rewrite()
        await count.add(tally)
        if counting:
            self._latest = count
            self._wanted.clear()  # A client that needs a later count asks again.

    def _await_first_count(
        self, reporting: Collection[str], silent: Collection[str], *, was_counted: bool
    ) -> None:
        """Count once on each node that this leader found, to close what nobody saw begin."""
        if self._uncounted is None:
            self._uncounted = {*reporting, *silent}
        if was_counted:
            self._uncounted.difference_update(reporting)
        elif not self._uncounted.isdisjoint(reporting):
            self._wanted.set()


def _rows(groups: Mapping[Group, int], cluster: str, service: str) -> list[OpenConnections]:
    totals = Counter[tuple[str, str, str, bool, bool]]()
    for group, connections in groups.items():
        name = str(group.service)
        stay = group.stay
        if service in map(str, group.sharing):
            stay = stay and f"shared with {name}: {stay}"
            name = service
        if cluster in {"", group.cluster} and service in {"", name}:
            totals[name, group.cluster, stay, group.awaited, group.is_left] += connections
    return [
        OpenConnections(
            service=name,
            cluster=to or None,
            connections=number,
            stay=stay or None,
            awaited=awaited,
            left=is_left,
        )
        for (name, to, stay, awaited, is_left), number in sorted(totals.items())
    ]


def _by_reason(silent: Mapping[str, str]) -> list[Uncounted]:
    return [
        {
            "nodes": _sample([node for node in silent if silent[node] == reason]),
            "services": None,
            "reason": reason,
        }
        for reason, _ in Counter(sorted(silent.values())).most_common(_NAMES * 4)
    ]


def _sample(names: Collection[str]) -> ServiceSample:
    return {"count": len(names), "names": names_in_turns(names)[:_NAMES]}
