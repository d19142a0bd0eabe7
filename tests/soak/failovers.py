"""Times the failovers of the first region's agent, with pods that last for the whole run."""

import asyncio
import contextlib
import json
import time
from functools import partial

from replicator.lab.chaos.folders import Target, endpoint_slice, replace
from replicator.lab.chaos.ledger import MAX_REGIONS
from replicator.lab.chaos.script import Fault, Kind
from testbed.waiting import eventually
from tests.soak.agent import SILENT_PODS

SERVICES = "steady-0", "steady-1"
UNREADY = "unready"
"""A service whose only pod is never ready, so that every scrape has a service to report."""
LIMIT_SECONDS = 30.0
_NODES, _ROUNDS = 6, 3
_PROOF_SECONDS = 15.0
"""Failures count only at ports that have accepted a probe, and a probe is due every 10 s."""
_RECOVERY_SECONDS = 300.0
_POLL_SECONDS = 0.05


def _address(region, service, node):
    """Return an address of a region, by position, that its changing pods never get."""
    return f"10.{region + 1 + 30 * MAX_REGIONS}.{SERVICES.index(service)}.{node + 1}"


def publish(world):
    """Give each service a pod on every node of every region, and add the unready service."""
    for number, region in enumerate(world.regions):
        for service in SERVICES:
            addresses = [_address(number, service, node) for node in range(_NODES)]
            manifest = endpoint_slice(service, addresses)
            for node, endpoint in enumerate(manifest["endpoints"]):
                endpoint |= {"nodeName": f"node-{node}", "zone": "abc"[node % 3]}
            replace(world.home(region) / "source" / f"{service}.yaml", json.dumps(manifest))
    unready = endpoint_slice(UNREADY, [_address(0, SERVICES[0], _NODES)])
    unready["endpoints"][0]["conditions"] = {"ready": False}
    replace(world.home(world.regions[0]) / "source" / f"{UNREADY}.yaml", json.dumps(unready))


@contextlib.asynccontextmanager
async def _silent(world, addresses):
    path = world.home(world.regions[0]) / SILENT_PODS
    replace(path, json.dumps([*addresses]))
    yield
    replace(path, "[]")


def _faults(world, node):
    """Yield the name of each fault in the second region, its dead pods and its injector."""
    pod = {_address(1, SERVICES[0], node)}
    yield "dead pod", pod, _silent(world, pod)
    on_node = {_address(1, service, node + _ROUNDS) for service in SERVICES}
    yield "dark node", on_node, _silent(world, on_node)
    dark = Fault.model_validate({"fault": Kind.REGION_DARK, "region": world.regions[1]})
    yield "dark region", _all_pods(), world.broken(dark)


def _all_pods():
    return {_address(1, service, node) for service in SERVICES for node in range(_NODES)}


def _ready(target):
    entries = (entry for one in target.slices() for entry in one["endpoints"])
    ready = {entry["addresses"][0] for entry in entries if entry["conditions"]["ready"]}
    return ready & _all_pods()


async def _seconds_until(ready, expected):
    began = time.monotonic()
    while ready() != expected:
        if time.monotonic() - began > LIMIT_SECONDS:
            return None
        await asyncio.sleep(_POLL_SECONDS)
    return round(time.monotonic() - began, 1)


async def measure(world):
    """Return, by fault, the seconds until exactly the dead pods are off; None beyond the limit."""
    ready, found = partial(_ready, Target(world.home(world.regions[0]) / "target")), {}
    for node in range(_ROUNDS):
        for name, dead, fault in _faults(world, node):
            await eventually(lambda: ready() == _all_pods(), seconds=_RECOVERY_SECONDS)
            await asyncio.sleep(_PROOF_SECONDS)
            async with fault:
                found.setdefault(name, []).append(await _seconds_until(ready, _all_pods() - dead))
    return found
