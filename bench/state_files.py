"""Measures how the CPU time of the file commands grows with the number of elements.

Each command runs in this process on two signed snapshots. The later one lacks 1% of the endpoints.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from collections.abc import Iterator
from contextlib import redirect_stdout
from datetime import UTC, datetime
from ipaddress import IPv4Address
from pathlib import Path

import orjson

from bench.render import print_table
from clusters.model import Endpoint, ExportedService, LocalService, Port, ServiceKey
from crdt import OriginSet, StampClock
from replicator.cli.main import main as replicator
from replicator.formats.snapshot import OriginSnapshot, building
from replicator.origins.elements import elements_of
from replicator.origins.own_origin import OwnOrigin
from replicator.protocol.signatures import CertificateSigner, der
from replicator.transport.certificate_authority import create_ca, issue

_CLUSTERS = ("east", "north", "south", "west")
_SERVICE_ELEMENTS = 100
"""An export and its endpoints."""
_EXIT_STATUSES = {"diff": 1, "snapshot merge": 0, "plan --cluster visitor": 0}


def _publish(own: OwnOrigin, services: int, pods: int) -> OriginSnapshot:
    network = IPv4Address(f"10.{64 * _CLUSTERS.index(own.origin)}.0.1")
    for number in range(services):
        first, key = network + number * _SERVICE_ELEMENTS, ServiceKey(f"team-{number}", "api")
        endpoints = tuple(Endpoint(str(first + pod), (Port("http", 80),)) for pod in range(pods))
        service = LocalService(key, endpoints, ExportedService())
        own.state(key, elements_of(own.origin, service), time.time_ns())
    head = own.seal(time.time_ns()).head
    own.published()
    if own.record is None or own.left_out:
        raise SystemExit("this size exceeds the default quota; choose a smaller one")
    return OriginSnapshot(head, own.record, tuple(own.elements.entries()))


def _write_snapshots(folder: Path, elements: int) -> list[str]:
    now, origins = datetime.now(UTC), []
    authority = create_ca("bench", now)
    for cluster in _CLUSTERS:
        pair = issue(authority, cluster, ["127.0.0.1"], now)
        signer = CertificateSigner(pair.key, [der(pair.certificate)])
        origins.append(
            OwnOrigin(cluster, signer, epoch=1, clock=StampClock(), elements=OriginSet())
        )
    services, files = elements // _SERVICE_ELEMENTS // len(_CLUSTERS), []
    for pods in (_SERVICE_ELEMENTS - 1, _SERVICE_ELEMENTS - 2):
        *_, document = building(
            clusterset="bench",
            trust_domain="bench",
            cluster=_CLUSTERS[0],
            taken_at=time.time_ns(),
            origins=[_publish(own, services, pods) for own in origins],
        )
        file = folder / f"{pods}.json"
        file.write_bytes(orjson.dumps(document))
        files.append(str(file))
    return files


def measure(elements: int) -> Iterator[tuple[str, float]]:
    """Yield each command's CPU seconds for snapshots of this many elements."""
    with tempfile.TemporaryDirectory() as folder:
        files = _write_snapshots(Path(folder), elements)
        for command, expected in _EXIT_STATUSES.items():
            with Path(folder, "output").open("w") as output, redirect_stdout(output):
                began = time.process_time()
                status = replicator([*command.split(), *files])
                seconds = time.process_time() - began
            if status != expected:
                raise SystemExit(f"{command} exited with {status}")
            yield command, seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sizes", type=int, nargs="*", default=[20_000, 200_000])
    sizes = parser.parse_args().sizes
    list(measure(_SERVICE_ELEMENTS * len(_CLUSTERS)))  # Imports the commands.
    rows = (
        (command, f"{size:,}", f"{seconds:.1f} s", f"{1e6 * seconds / size:.0f} µs")
        for size in sizes
        for command, seconds in measure(size)
    )
    print_table(("Command", "Elements", "CPU", "CPU per element"), rows)


if __name__ == "__main__":
    main()
