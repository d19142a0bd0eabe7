"""Decides which paths to one remote cluster are due for an MTU test. No I/O.

A path is a node and an IP family. First tests are spread over several rounds, and each path then
returns after a fixed rest, so later rounds keep that spread and no path waits for another.

MTU tests do not count towards ``probes.max_rate``. Every 1,000 remote nodes add about four tests a
second per IP family. A test that passes is one probe and two pings, and each ping holds a conntrack
entry for 30 s.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from math import ceil, inf
from random import Random
from zlib import crc32

from clusters.model import Endpoint, ServiceKey
from replicator.dataplane.mtu.path_test import Outcome
from replicator.dataplane.mtu.sampling import distinct_paths
from replicator.failover.probing.ports import probed_numbers
from replicator.failover.routing.source import ProbeTargets

SMALL_ROUND = 3
"""The number of first tests in a round, in a small cluster or behind a firewall."""
_REST_SECONDS = 254.0
"""Ends just before the 17th round, which leaves time within five minutes for a test and a retry."""
_SWEEP_ROUNDS = 4
_SPREAD_ROUNDS = 15
"""The most rounds to find a new path, and to reach its first test. Together under five minutes."""
_FEW_SERVICES = 8
"""Up to this many services are all read in every round."""
_FORGET_SECONDS = 3600.0
_CONCLUSIVE = frozenset({Outcome.OK, Outcome.OUTBOUND_OK, Outcome.BLACK_HOLE})

Target = tuple[Endpoint, ServiceKey]
Path = tuple[str, str]


@dataclass(slots=True)
class _Turn:
    due_at: float
    outcome: Outcome | None = None
    wanted: bool = True
    """The path is new, or someone has asked for a test."""
    running: bool = False
    retry: bool = False
    service: ServiceKey | None = None
    """The service of the last test, if that tested both directions or found a black hole."""
    tried: set[ServiceKey] = field(default_factory=set)
    """The services whose test here was inconclusive. Another one may admit more packets."""


class Turns:
    """The paths of one cluster, and the last test of each."""

    def __init__(self, source: ProbeTargets, cluster: str, rng: Random) -> None:
        self._source = source
        self._cluster = cluster
        self._rng = rng
        self._turns: dict[Path, _Turn] = {}
        self._shares: list[dict[Path, list[ServiceKey]]] = [{} for _ in range(_SWEEP_ROUNDS)]
        self._endpoints: dict[ServiceKey, dict[Path, list[Endpoint]]] = {}
        """The services that this round's tests have read."""
        self._answers: dict[ServiceKey, bool] = {}
        """Whether the last test of a service, at any node, was conclusive."""
        self._round = 0
        self._tested_at = -inf

    def sweep(self, now: float) -> Iterator[None]:
        """Find the paths of the next share of the services. Yield after each service."""
        services = self._source.services_of(self._cluster)
        self._answers = {key: told for key, told in self._answers.items() if key in services}
        self._endpoints = {}
        number = self._round = (self._round + 1) % _SWEEP_ROUNDS
        if len(services) > _FEW_SERVICES:
            # A service keeps its round when others come and go.
            services = [key for key in services if _share_of(key) == number]
        share = dict[Path, list[ServiceKey]]()
        new = dict[Path, Target]()
        for key in sorted(services):
            for path, endpoints in self._read(key).items():
                share.setdefault(path, []).append(key)
                if path not in self._turns:
                    new[path] = endpoints[0], key
            yield
        self._shares[number] = share
        for endpoint, _ in distinct_paths(self._rng.sample([*new.values()], len(new)), len(new)):
            self._turns[path_of(endpoint)] = _Turn(now)

    def choose(self, now: float, reported: Path | None) -> list[Path]:
        """Start a round and return its paths, beginning with the reported black hole."""
        present = set[Path]().union(*self._shares)
        self._turns = {
            path: turn
            for path, turn in self._turns.items()
            if path in present or turn.running or now - turn.due_at < _FORGET_SECONDS
        }
        by_age = sorted(self._turns.items(), key=lambda item: item[1].due_at)
        idle = {path: turn for path, turn in by_age if path in present and not turn.running}
        outcomes = {turn.outcome for path, turn in by_age if path in present}
        if outcomes & _CONCLUSIVE or outcomes - {None} == {Outcome.NOT_CONNECTED}:
            due = _due(idle, now, max(SMALL_ROUND, ceil(len(present) / _SPREAD_ROUNDS)))
        else:  # A firewall may drop these packets, and its owner may be counting them.
            rested = now - self._tested_at >= _REST_SECONDS
            due = [path for path, turn in idle.items() if turn.wanted or rested][:SMALL_ROUND]
        holes = [reported] if reported and reported in self._turns else []
        holes += [
            path
            for path, turn in idle.items()
            if turn.outcome is Outcome.BLACK_HOLE and path != reported
        ]
        retries = [path for path, turn in idle.items() if turn.retry]
        chosen = list(dict.fromkeys([*holes[:SMALL_ROUND], *retries, *due]))
        for path in chosen:
            self._turns[path].running = True
        return chosen

    def target(self, path: Path, preferred: Target | None) -> Target | None:
        """Return a current endpoint on a chosen path, from the service most likely to answer."""
        turn = self._turns[path]
        services = dict.fromkeys(key for share in self._shares for key in share.get(path, ()))
        turn.tried = set() if turn.tried.issuperset(services) else turn.tried.intersection(services)

        def rank(key: ServiceKey) -> tuple[bool, bool, int]:
            elsewhere = (True, None, False).index(self._answers.get(key))
            return key != turn.service, key in turn.tried, elsewhere

        for key in sorted(self._rng.sample([*services], len(services)), key=rank):
            if key not in self._endpoints:
                self._endpoints[key] = self._read(key)
            if endpoints := self._endpoints[key].get(path):
                same = preferred is not None and preferred[0] in endpoints
                return preferred if same else (self._rng.choice(endpoints), key)
        turn.running = False
        return None

    def record(self, outcomes: Mapping[Target, Outcome], started: float) -> None:
        """End a round. A failed connection gets one retry, unless the whole round failed."""
        reachable = not _CONCLUSIVE.isdisjoint(outcomes.values())
        for (endpoint, key), outcome in outcomes.items():
            turn = self._turns[path_of(endpoint)]
            may_retry = not turn.retry and (reachable or turn.outcome is Outcome.BLACK_HOLE)
            if not turn.retry:
                turn.due_at = started + _REST_SECONDS
            turn.retry = may_retry and outcome is Outcome.NOT_CONNECTED
            turn.outcome = outcome
            turn.wanted = False
            turn.running = False
            turn.service = key if outcome in {Outcome.OK, Outcome.BLACK_HOLE} else None
            if outcome in _CONCLUSIVE:
                turn.tried.discard(key)
            else:
                turn.tried.add(key)
            self._answers[key] = outcome in _CONCLUSIVE
            self._tested_at = started

    def start_again(self) -> None:
        """Test all paths early, beginning with those that have rested longest."""
        for turn in self._turns.values():
            turn.wanted = True

    def _read(self, key: ServiceKey) -> dict[Path, list[Endpoint]]:
        endpoints_by_path: dict[Path, list[Endpoint]] = {}
        for endpoint in self._source.probeable(self._cluster, key):
            if endpoint.ready and not endpoint.terminating and probed_numbers(endpoint.ports):
                endpoints_by_path.setdefault(path_of(endpoint), []).append(endpoint)
        return endpoints_by_path


def path_of(endpoint: Endpoint) -> Path:
    """Return the path to an endpoint. One without a node has a path of its own."""
    return endpoint.family, endpoint.node or endpoint.address


def _share_of(key: ServiceKey) -> int:
    return crc32(str(key).encode()) % _SWEEP_ROUNDS


def _due(turns: Mapping[Path, _Turn], now: float, quota: int) -> list[Path]:
    """Return all rested paths, but only ``quota`` of those that can become due all at once."""
    rested = list[Path]()
    untested = list[Path]()
    early = list[Path]()
    for path, turn in turns.items():
        if turn.due_at <= now:
            (untested if turn.outcome in {None, Outcome.UNKNOWN} else rested).append(path)
        elif turn.wanted:
            early.append(path)
    due = rested + untested[:quota]
    return due + early[: max(0, quota - len(due))]
