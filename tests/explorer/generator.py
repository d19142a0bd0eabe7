"""Draws a schedule from a seed.

Each schedule uses only some of the actions, and favours one cluster and one service, so that its
steps interact. The seed's remainder selects a style:

- ``calm`` has operations only.
- ``isolated`` adds faults in the pods of one service.
- ``mixed`` has all kinds of faults.
- ``layered`` starts two long faults, on top of which everything else happens.
"""

from random import Random

from tests.explorer.schedule import CLUSTERS, Schedule, Step

STYLES = ("calm", "isolated", "mixed", "layered", "isolated", "layered", "mixed", "layered")
_OPERATIONS = (
    *("rollout", "scale", "unready", "port", "recreate"),
    *("annotate", "drain", "weight", "leader", "leader"),
)
_FAULTS = ("drop", "drop", "drop", "refuse", "blind", "lose", "cut", "silence", "api", "api")
_FIRST_STEP = 12


def draw(seed):
    return _Generator(seed).schedule()


class _Generator:
    def __init__(self, seed):
        self._seed, self._style = seed, STYLES[seed % len(STYLES)]
        self._rng = rng = Random(seed)
        self._zones = self._pick("ab", "abc", "abc")
        count = self._pick(1, 1, 2) if self._style == "isolated" else self._pick(1, 2, 2, 3)
        self._services = rng.sample(["web", "pay", "api", "db"], count)
        if self._style == "isolated" or rng.random() < 0.4:
            self._services.append(self._pick("sql", "sql", "router", "vault", "vault", "broker"))
        self._favoured_service = self._services[0]
        self._favoured_cluster = self._pick("west", "north")

    def _pick(self, *choices):
        return self._rng.choice(choices)

    def schedule(self):
        rng = self._rng
        return Schedule(
            services={name: self._initial_pods() for name in self._services},
            steps=tuple(Step.parse(line) for line in (*self._policies(), *self._steps())),
            seed=self._seed,
            clients=CLUSTERS if rng.random() < 0.05 else ("east",),
            node_ports=tuple(name for name in CLUSTERS if rng.random() < 0.2),
            families=rng.choices([("IPv4",), ("IPv6",), ("IPv4", "IPv6")], [7, 1, 2])[0],
            fallback=rng.random() < 0.6,
            reuse_addresses=rng.random() < 0.5,
        )

    def _placement(self):
        count = self._rng.choices([0, 1, 2, 3, 4, 14], [2, 6, 10, 8, 4, 1])[0]
        return "".join(self._rng.choices(self._zones, k=count))

    def _initial_pods(self):
        return "/".join([self._pick("", "", self._placement()), self._placement(), self._placement()])

    def _policies(self):
        for service in self._services:
            if self._rng.random() < 0.3:
                yield f"3 annotate east {service} close-connections-after=2s"
            for _ in range(self._pick(0, 1, 2)):
                yield f"3 annotate east {service} {self._annotation()}"

    def _annotation(self):
        first, second = self._rng.sample(CLUSTERS, 2)
        return self._pick(
            "affinity=" + self._pick("none", "none", "local", "remote", ""),
            "min-ready=" + self._pick("2", "3", ""),
            "failover=" + self._pick("nearest", "west,*", "north,*", f"{first},{second}", ""),
            "close-connections-after=" + self._pick("2s", "2s", "10s", "never", ""),
        )

    def _steps(self):
        rng, at = self._rng, _FIRST_STEP
        actions = rng.sample(_OPERATIONS, 5)
        if self._style == "isolated":
            actions = [*actions[:3], "drop", "refuse", self._pick("drop", "lose", "blind")]
        elif self._style != "calm":
            actions += rng.sample(_FAULTS, 4)
        if self._style == "layered":
            for action in ("drop", self._pick("drop", "refuse", "lose", "cut", "blind")):
                yield self._step(at, action, self._pick(60, 80))
                at += self._pick(1, 8, 20)
        for _ in range(rng.randint(8, 16)):
            yield self._step(at, rng.choice(actions), self._pick(1, 4, 8, 15, 30, 40))
            at += self._pick(0.1, 0.5, 1, 2, 3, 5, 8, 12)

    def _step(self, at, action, seconds):
        cluster = self._pick(*CLUSTERS, "west", "north", *[self._favoured_cluster] * 3)
        if action in {"annotate", "leader", "api"} and self._rng.random() < 0.7:
            cluster = "east"
        arguments = " ".join(map(str, self._arguments(action, seconds)))
        return f"{at:.1f} {action} {cluster} {arguments}"

    def _arguments(self, action, seconds):
        pick, service = self._pick, self._pick(*self._services, self._favoured_service)
        if self._style == "isolated" and self._rng.random() < 0.8:
            service = self._favoured_service
        place = self._place(service)
        return {
            "rollout": [service, pick("rolling", "recreate")],
            "scale": [service, self._placement() or "none"],
            "unready": [f"{pick('service', 'pod')}={service}", seconds],
            "port": [service, pick("rolling", "at-once", "frontend")],
            "recreate": [service, pick(0.05, 1, 8, 20)],
            "annotate": [service, self._annotation()],
            "drain": [pick("all", service), pick("plain", "close", "evacuate"), seconds],
            "weight": [pick("all", service), pick(0, 25, 50), seconds],
            "leader": [pick("stop", "kill"), pick("new-disk", "new-disk", "same-disk")],
            "drop": [place, seconds],
            "refuse": [place, seconds],
            "blind": [place, seconds],
            "lose": [place if self._style == "isolated" else "all", pick(5, 20, 50, 60), seconds],
            "cut": [seconds],
            "silence": [seconds],
            "api": [
                pick("slices", "slices", "checkpoint", "orders", "writes", "reads"),
                pick("500", "403", "429", "slow", "lost", "flaky"),
                min(seconds, 20),
            ],
        }[action]

    def _place(self, service):
        if self._style == "isolated":
            return f"{self._pick('service', 'pod', 'pod')}={self._favoured_service}"
        zone = self._rng.choice(self._zones)
        node = zone + self._pick("1", "2")
        wide = "all", "all", f"zone={zone}", f"zone={zone}", f"node={node}"
        return self._pick(*wide, f"service={service}", f"service={service}", f"pod={service}")
