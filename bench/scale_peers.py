"""Peers that replay a prebuilt snapshot over real mutual TLS, at little CPU cost."""

import asyncio
import random
import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from hashlib import blake2s
from pathlib import Path
from typing import NamedTuple

import msgpack

from clusters.model import Endpoint, ExportedService, Port, ServiceKey
from crdt import Entry, Head, OriginSet, Version
from crdt.entries import ADD
from replicator import __version__
from replicator.gossip.origins.elements import endpoint_element, endpoint_value, export_entry
from replicator.gossip.protocol import messages as m
from replicator.gossip.protocol.codec import MINOR, ROOT_MARK_SIZE, decode, encode
from replicator.gossip.protocol.fields import FRAME_LIMIT
from replicator.gossip.protocol.identity import PeerIdentity
from replicator.gossip.replication.replica import REISSUE_SECONDS
from replicator.gossip.replication.sending import CHUNK_BYTES
from replicator.gossip.replication.session import BEAT_IDLE_SECONDS
from replicator.gossip.transport.base import Link, LinkClosed
from replicator.gossip.transport.credentials import Tls
from replicator.gossip.transport.listener import TlsListener
from replicator.gossip.transport.overload.load import Load
from replicator.gossip.transport.tls import LiveTls

CLUSTERSET = "bench"
CLUSTERS = tuple(f"region-{number:02d}" for number in range(10))
PER_SERVICE = 20
"""Endpoints of one Service in one cluster. Every cluster exports the same Services."""
_FIRST_STAMP = 1_700_000_000 * 10**9
_CACHE = Path(__file__).parent.parent / ".cache" / "bench"


class Snapshot(NamedTuple):
    """A cluster's encoded chunks, and the fields of the head that follows them."""

    frames: list[bytes]
    stamp: int
    elements: int
    root: bytes


def service_keys(endpoints: int) -> list[ServiceKey]:
    """Return the Services of a clusterset with this many endpoints in total."""
    numbers = range(endpoints // len(CLUSTERS) // PER_SERVICE)
    return [ServiceKey(f"team-{one // 25:04d}", f"checkout-{one:05d}") for one in numbers]


def _elements(cluster: str, endpoints: int) -> Iterator[tuple[bytes, bytes]]:
    rng, keys = random.Random(cluster), service_keys(endpoints)
    first, ports = CLUSTERS.index(cluster) << 20, (Port("http", 8080),)
    hosts = rng.sample(range(first, first + (1 << 20)), len(keys) * PER_SERVICE)
    for key in keys:
        entries = [export_entry(cluster, key, ExportedService("2024-01-01T00:00:00Z"))]
        replica_set = f"{key.name}-{rng.getrandbits(40):010x}"
        for host in (hosts.pop() for _ in range(PER_SERVICE)):
            endpoint = Endpoint(
                f"10.{host >> 16}.{host >> 8 & 255}.{host & 255}",
                ports,
                zone=cluster + "abc"[(host >> 8) % 3],
                node=f"node-{host >> 8:05d}",
                pod=f"{replica_set}-{rng.getrandbits(20):05x}",
            )
            entries.append((endpoint_element(cluster, key, endpoint), endpoint_value(endpoint)))
        yield from sorted(entries)


def _build(cluster: str, endpoints: int) -> Snapshot:
    stamped = enumerate(_elements(cluster, endpoints), _FIRST_STAMP + 1)
    entries = [(element, stamp, ADD, value) for stamp, (element, value) in stamped]
    state = OriginSet.restored(Version(1, _FIRST_STAMP + len(entries)), 0, entries)
    frames, after, complete = [], 0, False
    while not complete:
        chunk, to, complete = state.since(after, CHUNK_BYTES)
        frames.append(_transfer(cluster, after, to, tuple(chunk)))
        after = to
    return Snapshot(frames, after, len(state), state.root())


def _transfer(
    cluster: str, start: int, to: int, entries: tuple[Entry, ...], head: Head | None = None
) -> bytes:
    return encode(
        m.Transfer(cluster, 1, snapshot=True, start=start, to=to, entries=entries, head=head)
    )


def snapshot_of(cluster: str, endpoints: int) -> Snapshot:
    """Return a cluster's share of ``endpoints``, cached until a small sample of it changes."""
    sample = blake2s(msgpack.packb(_build(cluster, 2000)), digest_size=8).hexdigest()
    path = _CACHE / f"{cluster}-{endpoints}-{sample}"
    if not path.exists():
        _CACHE.mkdir(parents=True, exist_ok=True)
        draft = path.with_suffix(".new")
        draft.write_bytes(msgpack.packb(_build(cluster, endpoints)))
        draft.rename(path)
    return Snapshot(*msgpack.unpackb(path.read_bytes()))


class ReplayPeer:
    """Serves one snapshot and records when the agent's heartbeats arrive."""

    def __init__(self, cluster: str, directory: Path, snapshot: Snapshot) -> None:
        """``directory`` holds the cluster's certificate, key and CA."""
        files = Tls(directory / "tls.crt", directory / "tls.key", directory / "ca.crt")
        tls = LiveTls(files, PeerIdentity(CLUSTERSET, cluster), lambda: datetime.now(UTC))
        self.cluster, self._snapshot, self._signer = cluster, snapshot, tls.credentials.signer()
        self.listener = TlsListener("127.0.0.1", 0, tls, admit=lambda _: None, load=Load())
        self.heartbeats: list[float] = []
        self.transfers = 0

    async def serve(self, link: Link) -> None:
        """Run one session until the agent closes it."""
        name, state = self.cluster, self._snapshot
        hello = m.Hello(MINOR, CLUSTERSET, name, name, name, __version__, FRAME_LIMIT)
        advert = m.Advert(name, Version(1, state.stamp), 0, state.root[:ROOT_MARK_SIZE])
        await link.send(encode(hello), encode(m.Heads((advert,))))
        sending: asyncio.Task[None] | None = None
        try:
            while True:
                message = decode(await link.receive())
                if isinstance(message, m.Beat):
                    self.heartbeats.append(time.monotonic())
                elif isinstance(message, m.Want) and sending is None:
                    sending = asyncio.create_task(self._send(link))
        finally:
            if sending is not None:
                sending.cancel()

    async def _send(self, link: Link) -> None:
        self.transfers += 1
        record = m.Record(self.cluster, self._signer.key_id, self._signer.chain)
        with suppress(LinkClosed):
            for frame in (encode(record), *self._snapshot.frames):
                await link.send(frame)
                await asyncio.sleep(0)
            while True:
                await link.send(self._signed_head())
                for _ in range(int(REISSUE_SECONDS / BEAT_IDLE_SECONDS)):
                    await link.send(encode(m.Beat(time.time_ns(), 0, 0, b"")))
                    await asyncio.sleep(BEAT_IDLE_SECONDS)

    def _signed_head(self) -> bytes:
        (_, stamp, count, root), now = self._snapshot, time.time_ns()
        head = Head(self.cluster, 1, None, stamp, 0, count, root, now, now, self._signer.key_id)
        return _transfer(
            self.cluster, stamp, stamp, (), head.signed(self._signer.sign(head.canonical()))
        )
