"""Simulates the probes of single services, and their faults."""

from dataclasses import replace

from clusters.model import Port, ServiceKey
from replicator.failover.checkpoint.document import Checkpoint, decode, encode
from replicator.failover.probing.reachability import Result
from replicator.failover.routing.model import VerdictScope
from tests.support.probing import CART, SimulatedPath, pods

FAILURES = [Result.TIMEOUT, Result.REFUSED, Result.NO_ROUTE]
WHOLE = VerdictScope(service=CART)
DETECTION_SECONDS = 13
"""Leaves two seconds for the write and for kube-proxy."""


def others(number, size=2):
    return {
        ServiceKey("shop", f"s{n}"): pods(size, f"10.{10 + n // 250}.{n % 250}.")
        for n in range(number)
    }


def simulated(cart=None, number=19, **options):
    services = {CART: pods(3) if cart is None else cart} | others(number)
    return SimulatedPath(services, probe_services=True, **options)


def of_cart(target):
    return target.kind.service == CART


def aside(path):
    return {scope.service for scope in path.monitor.path.set_aside if not scope.address}


def two_ports(number=3):
    return [replace(pod, ports=(Port("http", 8080), Port("admin", 9090))) for pod in pods(number)]


def new_leader(services, old):
    entries = encode(Checkpoint(paths={"west": old.monitor.state}), "prod/east")
    saved = decode(entries, "prod/east").paths["west"]
    return SimulatedPath(services, probe_services=True, seed=3, saved=saved)


def disturb(path, services, publish, rng):
    """Run for 30 minutes with 5% loss in each direction, rolling restarts and stalls."""
    gone = set()
    path.fail(lambda target: target.address in gone or rng.random() > 0.95**2)
    end, step = path.now + 1800, 0
    while path.now < end:
        step += 1
        key = rng.choice(sorted(services))
        old, *rest = services[key]
        gone.add(old.address)
        path.run(rng.uniform(0, 2))
        publish(key, [*rest, replace(old, address=f"10.200.{step // 250}.{step % 250}")])
        path.run(rng.uniform(1, 8)).now += rng.choice([0, 0, 0.5, 1, 3])
