"""When the probe table counts an IP family of a service as one that has never accepted."""

import pytest

from clusters.model import ServiceKey
from replicator.failover.probing.groups import ServicePort, Target
from replicator.failover.probing.result import Result
from replicator.failover.probing.table import Table

CART = ServiceKey("shop", "cart")


@pytest.fixture
def table():
    return Table(seed=0)


def add(table, family, number=80, key=CART):
    kind = ServicePort(key, number, family)
    port, address = table.group(kind.scope), {"IPv4": "10.2.0.1", "IPv6": "fd10::1"}[family]
    groups = table.cluster, table.service(key), port
    table.add(target := Target(address, kind, None, None, None, port, groups))
    return target


def fail(table, target, times, result=Result.TIMEOUT):
    for started in times:
        table.failed(target, started, result)


@pytest.mark.parametrize(("failures", "confirmed"), [(5, set()), (6, {CART})])
def test_a_family_is_confirmed_by_its_sixth_failure(table, failures, confirmed):
    table.accepted(add(table, "IPv4"), 0, 0.01)
    fail(table, add(table, "IPv6"), range(1, failures + 1))
    assert table.families["IPv6"].suspected == {CART}
    assert table.families["IPv6"].confirmed == confirmed


@pytest.mark.parametrize(("ports", "suspected"), [(200, {CART}), (201, set())])
def test_a_service_with_too_many_ports_is_not_examined_after_each_probe(table, ports, suspected):
    for number in range(1, ports):
        table.accepted(add(table, "IPv4", number), 0, 0.01)
    fail(table, add(table, "IPv6"), [1])
    assert table.families["IPv6"].suspected == suspected


def test_failures_from_before_the_other_family_accepted_confirm_nothing(table):
    four, six, family = add(table, "IPv4"), add(table, "IPv6"), table.families["IPv6"]
    fail(table, six, range(10))
    table.accepted(four, 10, 0.01)
    family.review(table.services[CART])
    assert family.confirmed == set()
    fail(table, six, [11])
    assert family.confirmed == {CART}


def test_a_port_that_is_closed_in_both_families_is_not_suspected(table):
    for family in table.families:
        table.accepted(add(table, family), 0, 0.01)
    for name, family in table.families.items():
        fail(table, add(table, name, 9100), range(1, 10))
        assert family.suspected == set()


@pytest.mark.parametrize(
    ("times", "is_absent"),
    [([1, 1, 1, 1, 1, 11], True), ([1, 1, 1, 1, 11], False), ([1, 1, 1, 1, 1, 10.9], False)],
)
def test_six_failures_of_any_services_in_ten_seconds_show_an_absent_family(table, times, is_absent):
    for number, started in enumerate(times):
        key = ServiceKey("shop", f"s{number}")
        table.accepted(add(table, "IPv4", key=key), 0, 0.01)
        fail(table, add(table, "IPv6", key=key), [started])
    assert table.families["IPv6"].is_absent == is_absent
    table.accepted(add(table, "IPv6"), 12, 0.01)
    assert not table.families["IPv6"].is_absent


@pytest.mark.parametrize(("result", "keys"), [(Result.TIMEOUT, {CART}), (Result.REFUSED, set())])
def test_only_a_silent_single_stack_service_suggests_a_missing_family(table, result, keys):
    fail(table, add(table, "IPv6"), range(6), result)
    assert table.families["IPv6"].single_stack == keys


def test_a_service_without_endpoints_leaves_the_index(table):
    table.accepted(add(table, "IPv4"), 0, 0.01)
    fail(table, six := add(table, "IPv6"), range(1, 7))
    table.remove(six)
    family = table.families["IPv6"]
    family.review(table.services[CART])
    assert family.tried == family.suspected == family.confirmed == set()


@pytest.mark.parametrize(
    ("accepting", "in_doubt"), [([], False), (["IPv4"], True), (["IPv4", "IPv6"], False)]
)
def test_an_unprobed_family_is_in_doubt_while_only_the_other_has_accepted(
    table, accepting, in_doubt
):
    targets = {family: add(table, family) for family in ("IPv4", "IPv6")}
    for family in accepting:
        table.accepted(targets[family], 0, 0.01)
    assert table.families["IPv6"].is_in_doubt(table.services[CART]) is in_doubt


def test_a_suspected_service_stays_in_doubt_although_another_accepts_in_that_family(table):
    table.accepted(add(table, "IPv4"), 0, 0.01)
    fail(table, add(table, "IPv6"), [1])
    table.accepted(add(table, "IPv6", key=ServiceKey("shop", "pay")), 2, 0.01)
    assert table.families["IPv6"].is_in_doubt(table.services[CART])
