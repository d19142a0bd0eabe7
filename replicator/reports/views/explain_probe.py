"""Connects once to a sample of a service's imported endpoints, for ``explain --probe``.

A few of those that accept are also tested with full-size packets.
The results go only to the caller. They never reach the path monitors or the router.
"""

import asyncio
from collections.abc import Container, Iterator, Sequence
from contextlib import suppress
from itertools import count

from clusters.model import Endpoint, ServiceKey
from clusters.policy import PROBE
from replicator.dataplane.mtu.echo import Packets, packets_with_handshake
from replicator.dataplane.mtu.path_test import RETRY_SECONDS, Measurement, Outcome, measure
from replicator.dataplane.mtu.sampling import distinct_paths, first_of_each
from replicator.failover.controllers.probe_source import ProbeSource
from replicator.failover.controllers.router import Router
from replicator.failover.controllers.service_view import ServiceView
from replicator.failover.probing.dialer import Dial, with_handshake
from replicator.failover.probing.ports import probed_numbers
from replicator.failover.probing.prober import Scope
from replicator.failover.probing.publication import zone_of
from replicator.failover.probing.result import Result
from replicator.failover.routing.model import Output
from replicator.formats.explain_probe import ProbeReport, ProbeResult, ProbeSkip
from replicator.formats.mtu import MtuResult

MOST_PER_CLUSTER = 16
MOST_CONCURRENT = 128
TIMEOUT_SECONDS = 2.5
"""Long enough for one retransmitted SYN on an intercontinental path."""
MOST_MTU_TESTS = 4
"""Per cluster."""
_CONCURRENT_MTU_TESTS = 16
_MTU_SECONDS = 20.0
"""Keeps the response within the time for which the client waits."""
_NAMED_PORTS = 5
type _Target = tuple[Endpoint, int]


async def probe_service(
    router: Router,
    scope: Scope,
    dial: Dial,
    key: ServiceKey,
    address: str | None = None,
    packets: Packets | None = None,
    *,
    untestable: Container[str] = (),
) -> ProbeReport:
    """Probe each remote cluster's endpoints, or only those at ``address``.

    An MTU test without a result is repeated, except in the clusters known to be ``untestable``.
    """
    plan = _Plan(router, scope, key, address)
    dial = with_handshake(dial, full=scope.full_handshake)
    packets = packets and packets_with_handshake(packets, full=scope.full_handshake)
    slots = asyncio.Semaphore(MOST_CONCURRENT)
    deadline = asyncio.get_running_loop().time() + _MTU_SECONDS

    async def connect(cluster: str, endpoint: Endpoint, port: int) -> ProbeResult:
        async with slots:
            result, rtt = await dial(endpoint.address, port, TIMEOUT_SECONDS)
        return {
            "cluster": cluster,
            "zone": zone_of(endpoint),
            "node": endpoint.node,
            "address": endpoint.address,
            "port": port,
            "result": result.value,
            "rtt_ms": round(rtt * 1000, 3) if result is Result.ACCEPTED else None,
        }

    results = await asyncio.gather(
        *(
            connect(cluster, *target)
            for cluster, targets in plan.targets.items()
            for target in targets
        )
    )
    results.sort(
        key=lambda result: (
            result["cluster"],
            result["zone"] or "",
            result["address"],
            result["port"],
        )
    )
    ok = {result["result"] for result in results} == {Result.ACCEPTED.value}
    mtu = [] if packets is None else await _test_mtu(packets, plan, results, deadline, untestable)
    ok = ok and all(result["result"] != Outcome.BLACK_HOLE for result in mtu)
    return {"ok": ok, "results": results, "skipped": plan.skipped, "mtu": mtu}


async def _test_mtu(
    packets: Packets,
    plan: _Plan,
    results: Sequence[ProbeResult],
    deadline: float,
    untestable: Container[str],
) -> list[MtuResult]:
    """Test the paths to a few of the targets that accepted a connection."""
    accepted = {
        (result["address"], result["port"])
        for result in results
        if result["result"] == Result.ACCEPTED
    }
    slots = asyncio.Semaphore(_CONCURRENT_MTU_TESTS)

    async def test(cluster: str, endpoint: Endpoint, port: int) -> MtuResult:
        measurement = Measurement(Outcome.UNKNOWN, detail="the test did not finish in time")
        with suppress(TimeoutError):
            async with asyncio.timeout_at(deadline):
                # A periodic test may just have used up the pod's ICMP rate limit.
                for pause in (0, RETRY_SECONDS):
                    await asyncio.sleep(pause)
                    async with slots:
                        measurement = await measure(packets, endpoint.address, port)
                    if measurement.outcome is not Outcome.UNKNOWN or cluster in untestable:
                        break
        return measurement.to_json(cluster, endpoint)

    tests = []
    for cluster, targets in plan.targets.items():
        usable = (target for target in targets if (target[0].address, target[1]) in accepted)
        tests += [test(cluster, *target) for target in distinct_paths(usable, MOST_MTU_TESTS)]
    return await asyncio.gather(*tests)


class _Plan:
    """The targets in each cluster, and the reasons for what is left out."""

    def __init__(self, router: Router, scope: Scope, key: ServiceKey, address: str | None) -> None:
        self._router = router
        self._address = address
        self.targets: dict[str, list[_Target]] = {}
        self.skipped: list[ProbeSkip] = []
        view = router.inventory.read(key)
        remote_view = router.inventory.remote_view
        self._rejecting = remote_view.rejecting(key)
        clusters = {*self._rejecting, *view.remote, *(written.cluster for written in view.slices)}
        for cluster in sorted(clusters - {view.cluster}):
            if why := scope.why_not(cluster):
                self._skip(cluster, "disabled", f"all endpoints: {why}")
            else:
                self.targets[cluster] = self._choose(cluster, self._allowed(view, cluster))

    def _skip(self, cluster: str, reason: str, message: str) -> None:
        self.skipped.append({"cluster": cluster, "reason": reason, "message": message})

    def _allowed(self, view: ServiceView, cluster: str) -> list[Endpoint]:
        """Return what the periodic probes may connect to as well, and account for the rest."""
        router = self._router
        source = ProbeSource(self._router)
        allowed = [
            endpoint
            for endpoint in source.probeable(cluster, view.key)
            if self._wanted(endpoint.address)
        ]
        output = (*view.outputs, Output.DISCOVERY)[0]
        inputs, _ = router.inputs.of(view, output)
        imported = [
            endpoint
            for endpoint in inputs.endpoints.get(cluster, ())
            if self._wanted(endpoint.address)
        ]
        if cluster in self._rejecting and self._address is None:
            self._skip(cluster, "networks", "addresses outside the ranges that `networks` allows")
        published = (endpoint.address for endpoint in view.remote.get(cluster, ()))
        if any(address in view.overlaps and self._wanted(address) for address in published):
            self._skip(cluster, "overlap", "addresses that local pods have too")
        if (left := len(imported) - len(allowed)) <= 0:
            return allowed
        if source.opts_out(view, cluster):
            self._skip(cluster, "opted_out", f"all endpoints: {PROBE} is false")
        elif not inputs.policy.failover.permits(cluster):
            self._skip(cluster, "not_listed", "all endpoints: it is not in the failover list")
        elif not allowed and not view.outputs and router.inventory.target is not None:
            self._skip(cluster, "not_imported", "all endpoints: this cluster does not import them")
        else:
            why = "in an address family that the Service lacks, or inside a local podCIDR"
            self._skip(cluster, "unusable", f"{left} of {len(imported)} endpoints: {why}")
        return allowed

    def _wanted(self, address: str) -> bool:
        return self._address in {None, address}

    def _choose(self, cluster: str, endpoints: Sequence[Endpoint]) -> list[_Target]:
        ready = [endpoint for endpoint in endpoints if endpoint.ready and not endpoint.terminating]
        if idle := len(endpoints) - len(ready):
            self._skip(cluster, "not_ready", f"{idle} of {len(endpoints)} endpoints: not ready")
        for reason, message in _skipped_ports(ready):
            self._skip(cluster, reason, message)
        usable = [endpoint for endpoint in ready if probed_numbers(endpoint.ports)]
        targets = sample(usable)
        total = len(
            {
                (endpoint.address, port)
                for endpoint in usable
                for port in probed_numbers(endpoint.ports)
            }
        )
        if total > len(targets):
            why = f"the limit is {MOST_PER_CLUSTER} connections per cluster"
            self._skip(cluster, "limit", f"{total - len(targets)} of {total} targets: {why}")
        return targets


def _skipped_ports(endpoints: Sequence[Endpoint]) -> Iterator[tuple[str, str]]:
    other = set[str]()
    spared = set[str]()
    for ports in {endpoint.ports for endpoint in endpoints}:
        if not ports or not all(port.port for port in ports):
            other.add("without a number")
        for port in ports or ():
            if port.port and port.protocol != "TCP":
                other.add(f"{port.port}/{port.protocol}")
            elif port.port and port.port not in probed_numbers(ports):
                spared.add(str(port.port))
    for reason, names, why in (
        ("not_tcp", other, "only numbered TCP ports can be probed"),
        ("spared_port", spared, "MySQL and SSH servers block clients that send nothing"),
    ):
        if names:
            more = " and more" if len(names) > _NAMED_PORTS else ""
            yield reason, f"ports {', '.join(sorted(names)[:_NAMED_PORTS])}{more}: {why}"


def sample(endpoints: Sequence[Endpoint]) -> list[_Target]:
    """Choose distinct targets: zones take turns, then address families and port sets, then nodes.

    Ports rotate, and an endpoint gets a second port only after every endpoint has one.
    """
    tree: dict[object, dict[object, dict[object, list[Endpoint]]]] = {}
    for endpoint in endpoints:
        nodes = tree.setdefault(zone_of(endpoint), {}).setdefault(
            (endpoint.family, endpoint.ports), {}
        )
        nodes.setdefault(endpoint.node or endpoint.address, []).append(endpoint)
    most = MOST_PER_CLUSTER
    zones = (
        first_of_each([first_of_each(nodes.values(), most) for nodes in kinds.values()], most)
        for kinds in tree.values()
    )
    turns: dict[object, Iterator[int]] = {}
    rows = []
    for endpoint in first_of_each(zones, most):
        numbers = probed_numbers(endpoint.ports)
        # Counting per zone keeps a port from being tried in only one zone.
        start = next(
            turns.setdefault((zone_of(endpoint), endpoint.ports), count(len(turns)))
        ) % len(numbers)
        rows.append([(endpoint, port) for port in numbers[start:] + numbers[:start]])
    unique = {
        (endpoint.address, port): (endpoint, port) for endpoint, port in first_of_each(rows, most)
    }
    return list(unique.values())
