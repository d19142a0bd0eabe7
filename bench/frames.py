"""Measures the bytes and CPU time per change of plain and deflated frames.

A frame is a Transfer with its signed head, as a peer receives it. A real origin builds it from the
exporter's elements and signs it with P-256. There is no network. Frames are deflated in sequence,
as on one connection.

- ``random``: changes spread over 1,000 services of 20 endpoints.
- ``rolling``: one service whose endpoints are replaced by the next addresses in the range.
"""

from __future__ import annotations

import random
import zlib
from collections.abc import Callable, Iterable, Iterator
from itertools import count
from statistics import mean
from time import process_time
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec

from bench.merge import FIRST_STAMP
from clusters.clock import SystemClock
from clusters.model import Endpoint, ExportedService, LocalService, Port, ServiceKey
from clusters.simulated import SimulatedCluster
from crdt import OriginSet, StampClock
from replicator.origins.elements import elements_of
from replicator.origins.own_origin import OwnOrigin
from replicator.protocol.codec import decode, encode
from replicator.protocol.messages import Transfer
from replicator.protocol.signatures import CertificateSigner

_CLUSTER = "us-east-1"
_SERVICES, _ENDPOINTS = 1000, 20
_SIZES = (1, 100, 1000)
_BATCHES = {1: 40, 100: 20, 1000: 5}
BETWEEN_NS = {"random": 100_000, "rolling": 5_000_000}
"""Mean time between changes: 10,000 per second cluster-wide, 200 in one Deployment."""
_TURNS = 7
_TRAILING = b"\0\0\xff\xff"
"""The suffix of every deflated message, omitted on the wire (RFC 7692, section 7.2.1)."""

Steps = Iterator[LocalService]


class Owner:
    """An origin that publishes one head per batch of changes."""

    def __init__(self, seed: int) -> None:
        key = ec.derive_private_key(seed + 1, ec.SECP256R1())
        signer = CertificateSigner(key, (b"leaf",))
        self._own = OwnOrigin(_CLUSTER, signer, epoch=1, clock=StampClock(), elements=OriginSet())
        self._dice = random.Random(seed)
        self._wall_ns = FIRST_STAMP

    def batch(self, steps: Steps, size: int, between_ns: int) -> Transfer:
        """The transfer of the next ``size`` changes."""
        changed = 0
        start = self._own.elements.version.stamp
        for service in steps:
            self._wall_ns += round(self._dice.expovariate(1 / between_ns))
            stated = elements_of(_CLUSTER, service)
            changed += self._own.state(service.key, stated, self._wall_ns)
            if changed >= size:
                break
        sealed = self._own.seal(self._wall_ns)
        self._own.published()
        to = sealed.head.stamp
        return Transfer(sealed.head.origin, 1, start == 0, start, to, sealed.entries, sealed.head)


def all_over(seed: int) -> tuple[list[LocalService], Steps]:
    """Return a cluster's initial services and a stream of random changes."""
    cluster = SimulatedCluster(
        cluster=_CLUSTER,
        seed=seed,
        services=_SERVICES,
        endpoints=_ENDPOINTS,
        churn=0.0,
        clock=SystemClock(),
    )
    first = [cluster.local(key) for key in sorted(cluster.services())]
    return first, (cluster.local(cluster.step()) for _ in count())


def deployment(seed: int) -> tuple[list[LocalService], Steps]:
    """Return a service of 100 endpoints and a stream of rolling replacements."""
    key, first = ServiceKey("shop", "checkout"), random.Random(seed).randrange(1 << 22)

    def at(number: int) -> LocalService:
        endpoints = tuple(
            Endpoint(
                f"10.{which >> 16 & 255}.{which >> 8 & 255}.{which & 255}",
                (Port("http", 8080),),
                zone=f"us-east-1{'abc'[which % 3]}",
                node=f"node-{which % 7}",
                pod=f"checkout-{which:06x}",
            )
            for which in range(first + number, first + number + 100)
        )
        return LocalService(key, endpoints, ExportedService())

    return [at(0)], map(at, count(1))


def deflated(frames: Iterable[bytes]) -> list[bytes]:
    """Compress one connection's messages with permessage-deflate, as aiohttp does."""
    squeeze = zlib.compressobj(level=1, wbits=-15)
    return [
        (squeeze.compress(frame) + squeeze.flush(zlib.Z_SYNC_FLUSH)).removesuffix(_TRAILING)
        for frame in frames
    ]


def inflated(messages: Iterable[bytes]) -> list[bytes]:
    """The reverse of :func:`deflated`."""
    inflate = zlib.decompressobj(-15)
    return [inflate.decompress(message + _TRAILING) for message in messages]


def _cpu_us(work: Callable[[], object], changes: int) -> float:
    """Return CPU microseconds per change, as the minimum of several runs."""
    repeats = max(1, 2000 // changes)
    spent = []
    for _ in range(_TURNS):
        began = process_time()
        for _ in range(repeats):
            work()
        spent.append((process_time() - began) / repeats / changes * 1e6)
    return round(min(spent), 3)


def _measured(transfers: list[Transfer]) -> dict[str, Any]:
    changes = [len(one.entries) for one in transfers]
    plain = list(map(encode, transfers))
    forms: dict[str, tuple[list[bytes], Callable[[], object], Callable[[], object]]] = {
        "plain": (
            plain,
            lambda: list(map(encode, transfers)),
            lambda: list(map(decode, plain)),
        ),
        "deflated": (
            messages := deflated(plain),
            lambda: deflated(map(encode, transfers)),
            lambda: list(map(decode, inflated(messages))),
        ),
    }
    found: dict[str, Any] = {"changes": changes}
    for name, (frames, write, read) in forms.items():
        if read() != transfers:
            message = f"{name} frames do not read back"
            raise RuntimeError(message)
        sizes = list(map(len, frames))
        found[name] = {
            "frame_bytes": sizes,
            "bytes_per_frame": round(mean(sizes), 1),
            "bytes_per_change": round(sum(sizes) / sum(changes), 2),
            "write_us_per_change": _cpu_us(write, sum(changes)),
            "read_us_per_change": _cpu_us(read, sum(changes)),
        }
    return found


def measure(seed: int) -> dict[str, Any]:
    """Return the results by workload and batch size."""
    results: dict[str, Any] = {}
    for name, source in (("random", all_over), ("rolling", deployment)):
        for size in _SIZES:
            first, steps = source(seed)
            owner, between = Owner(seed), BETWEEN_NS[name]
            owner.batch(iter(first), 1 << 40, 1000)
            batches = [owner.batch(steps, size, between) for _ in range(_BATCHES[size])]
            results.setdefault(name, {})[f"of_{size}"] = _measured(batches)
    return results
