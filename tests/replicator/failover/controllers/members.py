"""Publishes the members of a headless Service, and reads their names from the slices."""

from clusters.model import Endpoint
from tests.clusters.makers import entry, slice_of
from tests.support.routing_harness import CONTROLLER, NETWORKS, WEB, RoutingHarness

HEADLESS = {"clusterIP": "None"}


def publish(east, cluster, *hostnames, **fields):
    east.remote[cluster] = [
        Endpoint(f"10.{NETWORKS[cluster]}.0.{n}", WEB, hostname=name, zone=f"z{n}", **fields)
        for n, name in enumerate(hostnames, 1)
    ]


def run_locally(east, *hostnames, service="cart"):
    entries = [entry(f"10.1.0.{n}") | {"hostname": name} for n, name in enumerate(hostnames, 1)]
    manifest = slice_of("cart-abc", *entries, service=service)
    manifest["metadata"]["labels"] |= CONTROLLER
    east.store.put(manifest)


def names(east, seconds=0.0):
    """The addresses of each hostname in the managed slices, as CoreDNS reads them."""
    east.settle(seconds)
    found = {}
    for one in east.slices():
        for item in one["endpoints"]:
            if item["conditions"]["ready"]:
                found.setdefault(item.get("hostname"), set()).update(item["addresses"])
    return found


def clashing(*, local):
    """West and, if ``local``, east have db-0. North gets its own db-0 later."""
    east = RoutingHarness()
    east.service(HEADLESS, hostnames="true", affinity="none")
    run_locally(east, *["db-0"] * local)
    publish(east, "west", "db-0")
    publish(east, "north", "db-2")
    east.settle()
    publish(east, "north", "db-2", "db-0")
    return east
