"""The probe targets of a large service, of which the reader compares only the changed endpoints."""

from dataclasses import replace
from random import Random
from types import SimpleNamespace

import pytest

from clusters.model import Endpoint, Endpoints, Port, ServiceKey
from replicator.failover.probing import reader as reader_module
from replicator.failover.probing.reader import Reader
from replicator.failover.probing.recovery import Phase
from replicator.failover.probing.table import Table
from tests.support.work import own_calls

CART = ServiceKey("shop", "cart")
HTTP, ADMIN = Port("http", 8080), Port("admin", 9090)


def pod(number):
    address = f"fd00::{number + 1:x}" if number % 7 == 0 else f"10.2.{number // 250}.{number % 250}"
    return Endpoint(
        address, (HTTP,), zone="abc"[number % 3], node=f"n{number % 9}", pod=f"p{number}"
    )


class Published:
    """One service and its reader."""

    def __init__(self, endpoints):
        self.endpoints, self.opts_out, self.table = Endpoints(endpoints), False, Table(1)
        source = SimpleNamespace(
            services_of=lambda _: {CART},
            probeable=lambda *_: () if self.opts_out else self.endpoints,
            imported=lambda *_: self.endpoints,
        )
        self.reader = Reader("west", source, self.table)
        self.read()

    def read(self):
        self.reader.changed([CART])
        self.reader.read(CART)

    def put(self, at, endpoint):
        self.endpoints = self.endpoints.edited([(at, None), (at, endpoint)])

    def targets(self):
        service = self.table.services.get(CART)
        targets = service.published if service else ()
        return sorted((one.address, one.kind.port, one.node, one.pod_name) for one in targets)


def calls_for_a_replaced_pod(size):
    published = Published(map(pod, range(size)))
    published.put(5, pod(size + 1))
    with own_calls() as work:
        published.read()
    assert (pod(size + 1).address, 8080) in {one[:2] for one in published.targets()}
    return work.calls


def test_a_replaced_pod_takes_as_many_calls_in_a_service_of_ten_times_the_size():
    assert calls_for_a_replaced_pod(2_000) < 1.2 * calls_for_a_replaced_pod(200)


@pytest.mark.parametrize("most_targets", [120, 200_000])
def test_targets_after_many_changes_equal_those_of_a_first_read(most_targets, monkeypatch):
    monkeypatch.setattr(reader_module, "MOST_TARGETS", most_targets)
    rng, published = Random(most_targets), Published(map(pod, range(120)))
    for step in range(60):
        for at in rng.sample(range(120), 3):
            one = published.endpoints[at]
            changes = (
                pod(1_000 + 120 * step + at),
                replace(one, ready=not one.ready),
                replace(one, terminating=not one.terminating),
                replace(one, pod=f"again{step}"),
                replace(one, ports=(ADMIN, HTTP)),
                replace(one, ports=(ADMIN,)),
            )
            published.put(at, rng.choice(changes[: 6 if step % 2 else 5]))
        published.opts_out = step % 20 == 10
        published.read()
        first = Published(published.endpoints)
        assert published.targets() == ([] if published.opts_out else first.targets())


def test_an_unchanged_pod_that_is_only_published_as_ready_is_probed_while_it_has_a_verdict():
    published = Published([replace(pod(1), serving=False), *map(pod, range(2, 150))])
    for phase, probed in ((Phase.SET_ASIDE, True), (Phase.UP, False)):
        published.table.services[CART].status.phase = phase
        published.read()
        assert published.table.has_target(pod(1).address, 8080) is probed


def test_a_suspected_pod_is_forgotten_when_it_is_replaced_but_not_when_another_one_is():
    published = Published(map(pod, range(150)))
    service = published.table.services[CART]
    for target in [one for one in service.published if one.pod_name in {"p1", "p2"}]:
        published.table.suspect(target).status.phase = Phase.SET_ASIDE
    published.put(1, pod(7_000))
    published.read()
    assert list(service.endpoints) == [pod(2).address]
