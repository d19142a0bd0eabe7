"""Stories in which west has an imperfect API server, machines among its pods, or a second team.

Each returns the services and the steps, like those in ``stories``.

A refused share of new API connections, throttled lists, endpoints without nodes and loss in one of
two namespaces excuse no failure. An agent whose watches work must not report ``view_outdated``.
"""

_START = 14
MACHINES = {"machines": ("west/b1", "west/b2")}
"""The hosts whose endpoints name no node or pod, by story."""


class EnvironmentStories:
    def __init__(self, rng):
        self._rng = rng
        self._services = rng.sample(["web", "pay", "api", "db"], 4)

    def _rollouts_during(self, fault):
        """Only the watch tells of these new pods. The fault outlasts several watches."""
        unprobed = self._rng.choice(["sql", "router", "vault"])
        times = range(self._rng.randint(40, 60), 220, 20)
        rollouts = [f"{at} rollout west {unprobed} rolling" for at in times]
        services = {unprobed: "/ab/", self._services[0]: "/ab/a"}
        return services, [f"{_START} limit west {fault} 220", *rollouts]

    def refused_connections(self):
        return self._rollouts_during(f"connections {self._rng.choice([33, 50, 67])}")

    def throttled_lists(self):
        return self._rollouts_during(f"lists {self._rng.choice([60, 90, 100])}")

    def machines(self):
        """The pods' zone dies beside the machines, and one service has no other cluster."""
        zones = self._rng.choice(["aabb", "aaabb", "aaaab"])
        services = {self._services[0]: f"/{zones}/", self._services[1]: f"/{zones}/ab"}
        return services, [f"{_START} drop west zone=a 36"]

    def namespace_loss(self):
        services = dict.fromkeys(self._services[: self._rng.randint(3, 4)], "/aabb/aabbcc")
        return services, [
            f"1 neighbour west healthy {self._rng.randint(1, 2)}",
            f"{_START} lose west namespace {self._rng.choice([60, 70])} 40",
        ]


ENVIRONMENT_STORIES = tuple(name for name in vars(EnvironmentStories) if not name.startswith("_"))
