"""A route source that runs the real routing function on inputs that a test sets."""

from clusters.model import Endpoint, Endpoints, Port, ServiceKey
from clusters.policy import IMPORT_DEFAULT
from replicator.failover.routing.decide import route
from replicator.failover.routing.model import Inputs, Output

GRPC = (Port("grpc", 50051),)


def pod(address, ports=GRPC, **fields):
    return Endpoint(address, ports, **fields)


def route_of(name="cart", policy=IMPORT_DEFAULT, conditions=None, *, fallback=False, **clusters):
    """Route a service of the namespace shop for the clients of east."""
    endpoints = {cluster: Endpoints(pods) for cluster, pods in clusters.items()}
    key = ServiceKey("shop", name)
    options = {"true_weights": True, "fallback": fallback}
    return route(Inputs(key, "east", policy, endpoints, conditions or {}, **options))


class FakeRouteSource:
    def __init__(self):
        self.current, self.loaded, self.reads = True, True, 0
        self._routes, self._subscribers = {}, []

    def set(self, name, **inputs):
        result = route_of(name, **inputs)
        self._routes[result.key] = result
        for changed in self._subscribers:
            changed([result.key])

    def services(self):
        return self._routes.keys()

    def route(self, key, output):
        assert self.loaded
        assert output is Output.XDS
        self.reads += 1
        return self._routes.get(key) or route_of(key.name)

    def subscribe(self, changed):
        self._subscribers.append(changed)
