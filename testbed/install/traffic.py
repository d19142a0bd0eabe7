"""Requests through kube-proxy from a client pod, and assertions on who answered them."""

import subprocess
import sys
import threading
import time
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import NamedTuple

from testbed.waiting import wait_for

from . import held_load, http_load, load, udp_load, workload, xds
from .additions import PRIMARY
from .clusters import ROOT, Cluster
from .load import FAILED

WINDOW = 2.5
"""Seconds in which each of three equal clusters almost surely gets a request."""
HTTP_TIMEOUT = 15
_PRIMARY_TIMEOUT = 3
_LIMIT = 1800

Routes = Mapping[str, set[str]]
"""The clusters, or else the nodes, that answer each Service."""

_targets_in_use: list[str] = []
"""The targets of the running generators. A nested generator takes the slots after theirs."""


class Request(NamedTuple):
    """One connection, with the cluster and node that answered. Both are ``FAILED`` if none did."""

    began: float
    service: str
    reply: str
    node: str = FAILED
    seconds: float = 0.0
    """The duration, which only the HTTP client reports."""


def count(requests: Iterable[Request]) -> dict[str, Counter[tuple[str, str]]]:
    """Count the replies of each cluster and node, by Service."""
    counts: dict[str, Counter[tuple[str, str]]] = defaultdict(Counter)
    for request in requests:
        counts[request.service][request.reply, request.node] += 1
    return dict(counts)


def follows(requests: Iterable[Request], routes: Routes) -> bool:
    """Whether exactly these clusters or nodes answered these Services."""
    counts = count(requests)
    return all(
        wanted in map(set, zip(*counts.get(service, ()), strict=True))
        for service, wanted in routes.items()
    )


def windows(requests: Sequence[Request]) -> Iterator[Sequence[Request]]:
    """Split into parts with at least 50 requests per Service; the last may overlap."""
    size = round(WINDOW / load.INTERVAL) * len(count(requests))
    for start in range(0, len(requests) - size, size):
        yield requests[start : start + size]
    yield requests[-size:]


class Traffic:
    """The results of a running traffic generator."""

    def __init__(self) -> None:
        self._requests: list[Request] = []

    def read(self, lines: Iterable[str]) -> None:
        """Collect the generator's output until it ends."""
        for line in lines:
            began, service, reply, *seconds = line.split()
            cluster, _, node = reply.partition("/")
            self._requests.append(
                Request(float(began), service, cluster, node or FAILED, *map(float, seconds))
            )

    def between(self, start: float, end: float) -> list[Request]:
        """Return the requests that begin in this period, waiting for all of them to finish."""
        requests, remaining = self._requests, max(0, end - time.monotonic())
        wait_for(lambda: requests and requests[-1].began >= end, "the client", remaining + 30)
        return requests[bisect_left(requests, (start,)) : bisect_left(requests, (end,))]

    def failures(self, since: float) -> list[Request]:
        """Return the failed requests from then until now."""
        return [one for one in self.between(since, time.monotonic()) if one.reply == FAILED]

    def settles(self, routes: Routes, within: float = 45.0) -> None:
        """Wait until traffic follows ``routes`` for a whole window."""
        start = first = time.monotonic()
        while not follows(window := self.between(start, start + WINDOW), routes):
            assert start < first + within, f"after {within:g} s: {count(window)}, not {routes}"
            start += 0.5

    @contextmanager
    def stays(self, routes: Routes, then: float = WINDOW) -> Iterator[None]:
        """Assert that traffic follows ``routes`` during the block and ``then`` more seconds."""
        start = time.monotonic()
        yield
        for window in windows(self.between(start, time.monotonic() + then)):
            offset = window[0].began - start
            assert follows(window, routes), f"at {offset:.1f} s: {count(window)}, not {routes}"

    def holds(self, routes: Routes, seconds: float) -> None:
        """Assert that traffic follows ``routes`` for the given duration."""
        with self.stays(routes, then=seconds):
            pass

    @contextmanager
    def lossless(self) -> Iterator[None]:
        """Assert that no request fails during the block."""
        start = time.monotonic()
        yield
        failed = self.failures(start)
        assert not failed, f"from {failed[0].began - start:.1f} s: {count(failed)}"


@contextmanager
def sending(cluster: Cluster, services: Iterable[str], limit: float = _LIMIT) -> Iterator[Traffic]:
    """Send requests to these Services during the block, for at most ``limit`` seconds.

    The generator joins the client pod's network namespace: ``kubectl exec`` would stop with the
    API server. The name ``xds`` stands for a connection through Envoy, in the same namespace.
    ``primary`` gets HTTP requests, and cannot be combined with other Services.
    """
    targets = {
        name: xds.ADDRESS if name == xds.NAME else workload.cluster_ip(cluster, name)
        for name in services
    }
    program = _http_client(_PRIMARY_TIMEOUT) if PRIMARY in targets else ("-I", load.__file__)
    with (
        xds.proxy(cluster) if xds.NAME in targets else nullcontext(),
        _generating(cluster, program, targets, limit) as traffic,
    ):
        yield traffic


def requesting(cluster: Cluster, targets: Mapping[str, str]) -> AbstractContextManager[Traffic]:
    """Send HTTP requests with ``HTTP_TIMEOUT`` to each named ``HOST[:PORT]`` during the block."""
    return _generating(cluster, _http_client(HTTP_TIMEOUT), targets, _LIMIT)


def sending_datagrams(cluster: Cluster, service: str) -> AbstractContextManager[Traffic]:
    """Send datagrams to a UDP Service from one socket during the block."""
    targets = {service: workload.cluster_ip(cluster, service)}
    return _generating(cluster, ("-m", udp_load.__name__), targets, _LIMIT)


def holding(cluster: Cluster, service: str) -> AbstractContextManager[Traffic]:
    """Send requests to a Service on one TCP connection during the block."""
    targets = {service: workload.cluster_ip(cluster, service)}
    return _generating(cluster, ("-m", held_load.__name__), targets, _LIMIT)


def _http_client(timeout: float) -> Sequence[str]:
    return "-m", http_load.__name__, str(timeout)


@contextmanager
def _generating(
    cluster: Cluster, program: Sequence[str], targets: Mapping[str, str], limit: float
) -> Iterator[Traffic]:
    enter = workload.in_client_network(cluster)
    slot = len(_targets_in_use)
    named = (f"{name}={address}" for name, address in targets.items())
    command = [*enter, sys.executable, *program, str(limit), str(slot), *named]
    traffic = Traffic()
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as client:
        reader = threading.Thread(target=traffic.read, args=(client.stdout,))
        reader.start()
        _targets_in_use.extend(targets)
        try:
            traffic.between(0, time.monotonic())  # wait for the first result
            yield traffic
        finally:
            del _targets_in_use[slot:]
            client.kill()
            reader.join()
