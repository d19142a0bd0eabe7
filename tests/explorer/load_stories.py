"""Stories in which pods have a load, so that setting a working pod aside costs connections.

Each holds one condition for long enough that its goodput is judged. Sizes, loads and faults are
drawn at random. A size is the number of pods of each service in east, west and north.
"""

_LOAD_AT, _START, _SECONDS = 10, 14, 60
_REMOTE = ((0, 6, 6), (0, 9, 4), (0, 12, 3))
_SPREAD = ((6, 6, 6), (4, 4, 4), (3, 6, 8))
_TWO = ((6, 6, 0), (2, 12, 0), (3, 9, 0), (8, 5, 0))
_LOCAL = ((6, 2, 0), (9, 3, 0), (12, 2, 2))
_ANY = (*_REMOTE, *_SPREAD, *_TWO)
_PRIMARY = ((0, 12, 5), (0, 9, 4), (0, 12, 3), (0, 6, 6), (0, 10, 1), (0, 3, 8))
_UNEQUAL = ((5, 6, 0), (7, 9, 0), (4, 10, 0), (0, 9, 4), (1, 10, 1))
_SINGLE = ((1, 3, 0), (1, 1, 1), (1, 1, 0))
_PARTS = (["all"], ["pool=1"], ["zone=a", "zone=b"], ["pool=2", "zone=a", "node=b1"])


class LoadStories:
    def __init__(self, rng):
        self._rng = rng
        self._first = rng.choice(["api", "db"])  # The agent lists their local pods.
        others = [name for name in ("web", "pay", "api", "db") if name != self._first]
        self._services = [self._first, *rng.sample(others, self._pick(1, 1, 1, 2))]

    def _pick(self, *choices):
        return self._rng.choice(choices)

    def _loaded(self, sizes, steps, *, loads=(0.5, 0.9), seconds=_SECONDS, policy=None):
        """Return the story. Its load is a share of the capacity that is in use at first.

        ``policy`` is an affinity and a failover list that begins with west.
        """
        affinity, capacity = ("local", sizes[0]) if sizes in _LOCAL else ("none", sum(sizes))
        if policy:
            (affinity, failover), capacity = (
                policy,
                sizes[0 if "local" in policy and sizes[0] else 1],
            )
            steps += [f"1 annotate east {one} failover={failover}" for one in self._services]
        for service in self._services:
            load = self._rng.uniform(*loads) * capacity
            steps.append(f"1 annotate east {service} affinity={affinity}")
            steps.append(f"{_LOAD_AT} load east {service} {load:.1f} {_START - _LOAD_AT + seconds}")
        placement = "/".join(("abc" * size)[:size] for size in sizes)
        return dict.fromkeys(self._services, placement), steps

    def _surging(self, steps, surge_seconds=_SECONDS, seconds=_SECONDS):
        """One service or all go from 60% of their capacity to between 105% and 200%."""
        sizes, extra = self._pick(*_ANY), self._pick(0.45, 0.5, 0.7, 1.4)
        for service in self._pick(self._services, self._services, [self._first]):
            steps.append(f"{_START} load east {service} {extra * sum(sizes):.1f} {surge_seconds}")
        return self._loaded(sizes, steps, loads=(0.6, 0.6), seconds=seconds)

    def _impair(self, agent, clusters, places, how):
        return [
            f"{_START} impair east {agent} {cluster} {place} {how} {_SECONDS}"
            for cluster in clusters
            for place in places
        ]

    def _maybe(self, step):
        return self._pick([], [step])

    def _maybe_takeover(self):
        how = self._pick("stop same-disk", "kill new-disk")
        return self._maybe(f"{self._rng.randint(32, 55)} leader east {how}")

    def blind_leader(self):
        """The leader's node lacks routes, or its connection table is full."""
        how, places = self._pick("timeout", "timeout", "unreachable"), self._pick(*_PARTS)
        sizes, clusters, places, how = self._pick(
            (_ANY, ["west"], places, how),
            (_REMOTE, ["west", "north"], places, how),
            (_LOCAL, ["east"], places, how),
            (_SPREAD, ["east", "west", "north"], ["all"], self._pick("lossy", "timeout")),
        )
        return self._loaded(self._pick(*sizes), self._impair("leader", clusters, places, how))

    def blind_standby(self):
        """The standby misses one place. The leader may miss another, or that one may be dead."""
        missed, cluster, other = self._pick(
            ("all", "north", "all"), ("pool=1", "west", "pool=2"), ("zone=a", "west", "zone=b")
        )
        blind = self._impair("leader", [cluster], [other], "timeout")
        dead = [f"{_START} drop {cluster} {other} {_SECONDS}"]
        steps = self._impair("standby", ["west"], [missed], "timeout")
        steps += self._pick(blind, blind, dead, self._maybe_takeover())
        return self._loaded(self._pick(*_REMOTE, *_SPREAD), steps)

    def local_errors(self):
        """The leader cannot send probes, and then something may die."""
        place = self._pick("all", "all", "pool=1")
        steps = self._impair("leader", ["east", "west", "north"], [place], "error")
        steps += self._maybe(f"{_START + 10} drop west {self._pick('all', 'zone=a')} 50")
        return self._loaded(self._pick(*_SPREAD), steps, loads=(0.3, 0.6))

    def omitted_agent(self):
        """A new NetworkPolicy admits a service's clients, but not the agents."""
        sizes, cluster = self._pick(*[(_LOCAL, "east")] * 2, (_SPREAD, "east"), (_TWO, "west"))
        steps = self._impair("both", [cluster], [f"service={self._first}"], "timeout")
        return self._loaded(self._pick(*sizes), steps + self._maybe_takeover())

    def surge(self):
        """The surge lasts, or it ends and must leave nothing behind."""
        if self._rng.random() < 0.2:
            self._services = [self._first]
        return self._surging(self._maybe_takeover(), *self._pick((70, 70), (70, 70), (35, 80)))

    def dead_among_overloaded(self):
        place = self._pick("node=a1", "node=b2", "zone=a", f"pod={self._first}")
        effect, delay = self._pick("drop", "drop", "refuse"), self._pick(0, 8, 15)
        return self._surging([f"{_START + delay} {effect} west {place} {_SECONDS - delay}"])

    def cascade(self):
        """The survivors of an outage run hot."""
        place = self._pick("all", "all", "all", "pool=1")
        steps = [f"{_START} drop west {place} {_SECONDS}", *self._maybe_takeover()]
        return self._loaded(self._pick(*_SPREAD, _REMOTE[0]), steps, loads=(0.7, 0.95))

    def loss_under_load(self):
        """The path to west is lossy, or east's uplink is."""
        percent = self._pick(40, 40, 50)
        clusters, sizes = self._pick(
            *[(["west"], _ANY)] * 2, (["west", "north"], ((8, 4, 4), (9, 3, 3), (6, 6, 6)))
        )
        steps = [f"{_START} lose {cluster} all {percent} 75" for cluster in clusters]
        return self._loaded(self._pick(*sizes), steps, loads=(0.2, 0.8), seconds=75)

    def pausing_tunnel(self):
        steps = [f"{_START} pause west {self._pick(2, 3)} 30 {_SECONDS}"]
        return self._loaded(self._pick(*_ANY), steps, loads=(0.3, 0.8))

    def ready_early(self):
        """New pods are Ready before they listen or have a route. A node may die meanwhile."""
        effect, delay = self._pick("refuse", "refuse", "drop"), self._pick(1, 8, 10, 10)
        steps = [f"{_START} churn west {self._first} {effect} {delay} {_SECONDS}"]
        if delay == 1:
            steps.append(f"{_START + 5} drop west {self._pick('node=a1', 'zone=b')} 45")
        return self._loaded(self._pick((0, 8, 0), (0, 12, 0), (2, 8, 0)), steps)

    def _trouble_in_west(self, seconds):
        lossy = [f"{_START} lose west all {percent} {seconds}" for percent in (50, 70, 70, 90)]
        return [self._pick(*lossy, f"{_START} pause west 6 14 {seconds}")]

    def impaired_primary(self):
        """The first cluster of a failover list is lossy or flaps. East may be the third tier."""
        sizes, affinity = self._pick(
            *[(self._pick(*_PRIMARY), "local")] * 2, ((8, 10, 1), "remote")
        )
        steps = self._trouble_in_west(70) + self._maybe_takeover()
        loads = self._pick((0.05, 0.2), (0.05, 0.2), (0.2, 0.6))
        return self._loaded(sizes, steps, loads=loads, seconds=70, policy=(affinity, "west,north"))

    def impaired_majority(self):
        """The cluster with most of the pods is lossy or flaps."""
        steps = self._trouble_in_west(70)
        return self._loaded(self._pick(*_UNEQUAL), steps, loads=(0.05, 0.4), seconds=70)

    def single_replica(self):
        """The only local pod of a service is Ready but silent, or refuses."""
        steps = [
            f"{_START} {self._pick('drop', 'drop', 'refuse')} east pod={self._first} {_SECONDS}"
        ]
        sizes, policy = self._pick(*_SINGLE), ("local", "west,north")
        services, steps = self._loaded(sizes, steps, loads=(0.1, 0.8), policy=policy)
        return services | {self._services[-1]: "abcabc/a/a"}, steps


LOAD_STORIES = tuple(name for name in vars(LoadStories) if not name.startswith("_"))
