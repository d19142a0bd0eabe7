"""Measures the CPU time of the write path in one process, without sockets, journal or signatures.

A change passes from the exporter's EndpointSlices through replication, routing and planning to the
importer's slices. Each write goes through JSON and is followed by a plan that finds it in sync.
The results show what a cache saves; the ``kubernetes`` and ``writes`` parts show what users see.
Run it with ``python -m bench.write_path``.
"""

import gc
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from random import Random
from time import process_time
from types import SimpleNamespace
from typing import Any, cast

import orjson

from bench.render import print_table
from clusters.model import Manifest, ServiceKey
from clusters.reading.catalog import ServiceCatalog
from clusters.runtime.clock import SystemClock
from clusters.runtime.defects import Uncontained
from clusters.settings import ExportMode, NamespaceFilter
from crdt import OriginSet, StampClock
from replicator.agent.heap import COLLECT_AFTER
from replicator.dataplane.companions.nodes import Nodes
from replicator.failover.controllers.assembly import build_planner
from replicator.failover.controllers.exporter import Statements
from replicator.failover.controllers.inventory import InventorySettings
from replicator.failover.controllers.remote_view import RemoteView
from replicator.failover.controllers.service_planner import ServicePlanner
from replicator.failover.controllers.shadow import Shadow
from replicator.gossip.origins.decisions import DRAIN, DRAINED, Rules, Subject
from replicator.gossip.origins.own_origin import OwnOrigin
from replicator.gossip.origins.remote_origin import RemoteOrigin
from replicator.gossip.origins.schema import check_entry
from replicator.gossip.protocol.messages import Record, Transfer
from replicator.gossip.replication.receiving import PendingChanges
from replicator.gossip.replication.sending import CHUNK_BYTES
from testbed import objects
from testbed.signers import FakeSigner, FakeVerifier

_SOURCE, _TARGET, _SLICE = "east", "west", 100
_SIGNER = FakeSigner(_SOURCE, "1")
_RECORD = Record(_SOURCE, _SIGNER.key_id, _SIGNER.chain)
Results = dict[str, float]


def _catalog(cluster: str) -> ServiceCatalog:
    return ServiceCatalog(
        cluster=cluster, export=ExportMode.ALL, namespaces=NamespaceFilter(), multicluster=True
    )


def _stored(manifest: Manifest, kind: str) -> Manifest:
    """Return ``manifest`` as a watch would deliver it."""
    version = "v1" if kind == "Service" else "discovery.k8s.io/v1"
    metadata = {**manifest["metadata"], "namespace": objects.NAMESPACE, "uid": "uid"}
    whole = {"apiVersion": version, **manifest, "kind": kind, "metadata": metadata}
    return dict(orjson.loads(orjson.dumps(whole)))


def _slice(service: str, shard: int, pods: Iterable[int]) -> Manifest:
    entries = [
        objects.endpoint(f"10.{pod >> 16}.{pod >> 8 & 255}.{pod & 255}")
        | {"zone": f"zone-{pod % 3}", "targetRef": {"kind": "Pod", "name": f"{service}-{pod:x}"}}
        for pod in pods
    ]
    return _stored(objects.endpoint_slice(f"{service}-{shard}", service, entries), "EndpointSlice")


class _Pair:
    """An exporting cluster, and an importing one whose global Services also have a local pod."""

    def __init__(self, services: int, pods: int, *, shadow: bool = False) -> None:
        self.source, self.target, self.clock = _catalog(_SOURCE), _catalog(_TARGET), SystemClock()
        self.own = OwnOrigin(_SOURCE, _SIGNER, epoch=1, clock=StampClock(), elements=OriginSet())
        self.statements, self.remote = Statements(self.own), RemoteOrigin(_SOURCE)
        self.pending = PendingChanges({_SOURCE: self.remote})
        self.keys = [ServiceKey(objects.NAMESPACE, f"cart-{n}") for n in range(services)]
        self.pods: dict[tuple[str, int], list[int]] = {}
        self.next_pod, self.writes, self.longest_plan = 1, 0, 0.0
        for key in self.keys:
            self.target.upsert(_stored(objects.service(key.name, affinity="none"), "Service"))
            self.target.upsert(_slice(key.name, 0, [1 << 23]))
            for shard in range(-(-pods // _SLICE)):
                self.pods[key.name, shard] = [self._pod() for _ in range(min(pods, _SLICE))]
        self.decisions = SimpleNamespace(rules=Rules({}), wiped=(), forgotten=lambda _: False)
        self.planner = self._planner(shadow=shadow)

    def _pod(self) -> int:
        self.next_pod += 1
        return self.next_pod

    def _planner(self, *, shadow: bool) -> ServicePlanner:
        replica: Any = SimpleNamespace(
            own=SimpleNamespace(origin=_TARGET),
            remotes={_SOURCE: self.remote},
            decisions=self.decisions,
            announcements=SimpleNamespace(relaying=True),
        )
        cluster, clock, nodes = cast("Any", self.target), self.clock, Nodes(external=False)
        others = RemoteView(replica, [_SOURCE], clock.monotonic)
        wrap = partial(Shadow, canary=None, written=cluster.owned, clock=clock) if shadow else None
        settings = InventorySettings(_TARGET, mcs=True)
        planner = build_planner(
            settings, (cluster, cluster), others, clock, defects=Uncontained(clock), shadow=wrap
        )
        nodes.update("node", {"spec": {"podCIDR": "10.128.0.0/24"}})
        planner.inventory.in_pod_cidr = nodes.in_pod_cidr
        return planner

    def slices(self) -> list[Manifest]:
        return [_slice(*place, pods) for place, pods in self.pods.items()]

    def with_replaced_pod(self, rng: Random) -> Manifest:
        place = rng.choice(list(self.pods))
        self.pods[place][rng.randrange(len(self.pods[place]))] = self._pod()
        return _slice(*place, self.pods[place])

    def export(self, slices: Iterable[Manifest]) -> None:
        for key in sorted({key for one in slices for key in self.source.upsert(one).local}):
            self.statements.state(self.source.local(key), self.clock.wall_ns())
        self.own.seal(self.clock.wall_ns())
        self.own.published()

    def receive(self) -> None:
        after, complete = self.remote.version.stamp, False
        snapshot = not after
        while not complete:
            entries, to, complete = self.own.elements.since(after, CHUNK_BYTES)
            for element, _, op, value in entries:
                check_entry(_SOURCE, element, op, value)
            head = self.own.head if complete else None
            chunk = Transfer(_SOURCE, 1, snapshot, after, to, tuple(entries), head)
            self.remote.take(chunk, FakeVerifier(), _RECORD)
            after = to
        self.remote.fresh_at = self.clock.monotonic()
        self.pending.committed(self.remote)
        while self.pending.has_more:
            self.pending.more()

    def write(self) -> None:
        """Plan and write every service until it is in sync."""
        queue = deque(self.keys)
        while queue:
            key, again, began = queue.popleft(), list[None](), process_time()
            changes = self.planner.plan(key, "", lambda again=again: again.append(None))  # type: ignore[misc]
            self.longest_plan = max(self.longest_plan, process_time() - began)
            for change in changes:
                if change.kind != "Event":
                    self.target.upsert(_stored(change.manifest, change.kind))
                    self.writes += 1
            if changes or again:
                queue.append(key)


@contextmanager
def _timed(results: Results, name: str, count: int) -> Iterator[None]:
    """Add the CPU time of the block to ``results``, in microseconds per ``count``."""
    began = process_time()
    yield
    results[name] = results.get(name, 0.0) + 1e6 * (process_time() - began) / count


def _expect(pair: _Pair, writes: int) -> None:
    if pair.writes != writes:
        message = f"{pair.writes} slices were written instead of {writes}"
        raise RuntimeError(message)


def many_services(services: int = 200, pods: int = 10) -> Results:
    """Return the microseconds per endpoint to join, and per service for the other phases."""
    pair, results = _Pair(services, pods), Results()
    pair.export(pair.slices())
    with _timed(results, "join", services * pods):
        pair.receive()
    with _timed(results, "sync", services):
        pair.write()
    pair.decisions.rules.settings[DRAIN, Subject(_SOURCE)] = DRAINED
    with _timed(results, "drain", services):
        pair.write()
    _expect(pair, 2 * services)
    return results


def large_service(pods: int = 5000, changes: int = 10, *, shadow: bool = False) -> Results:
    """Return the microseconds per replaced pod, and the longest plan during a rollout."""
    pair, results, rng = _Pair(1, pods, shadow=shadow), Results(), Random(1)
    pair.export(pair.slices())
    pair.receive()
    pair.write()
    pair.writes = 0
    for _ in range(changes):
        changed = pair.with_replaced_pod(rng)
        with _timed(results, "export", changes):
            pair.export([changed])
        with _timed(results, "import", changes):
            pair.receive()
            pair.write()
    if shadow:
        return {"import": results["import"]}
    _expect(pair, changes)
    pair.export([pair.with_replaced_pod(rng) for _ in range(pods // 50)])
    pair.receive()
    pair.longest_plan = 0.0
    pair.write()
    results["rollout_step"] = 1e6 * pair.longest_plan
    pair.remote.fresh_at = None  # As after a restart, so the slices supply the endpoints.
    pair.write()
    with _timed(results, "plan_from_last_known", 1):
        pair.write()
    return results


CASES: dict[str, Callable[[], Results]] = {
    "many": many_services,
    "500": lambda: large_service(500),
    "5000": large_service,
    "shadow": lambda: large_service(2000, shadow=True),
}


def measure(runs: int = 7) -> dict[str, Results]:
    """Return the lowest time of ``runs`` for each figure, in microseconds."""
    gc.set_threshold(*COLLECT_AFTER)
    found = {name: [case() for _ in range(runs)] for name, case in CASES.items()}
    return {
        name: {figure: round(min(one[figure] for one in results), 1) for figure in results[0]}
        for name, results in found.items()
    }


if __name__ == "__main__":
    print_table(
        ("Case", "Figure", "CPU µs"),
        ((case, name, str(one)) for case, own in measure().items() for name, one in own.items()),
    )
