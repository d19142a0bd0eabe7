"""The work that one object causes is bounded, or at most proportional to its size.

The tests count function calls, which do not depend on the load of the machine.
"""

import pytest

from clusters.model import Endpoint, Endpoints, Port
from clusters.policy import GLOBAL_DEFAULT, PREFIX, read_policy
from clusters.reading.opt_in import opt_in_typos
from replicator.dataplane.companions.index import ServicePort
from replicator.dataplane.companions.planner import with_node_ports
from replicator.failover.routing.uses import served_uses
from tests.support.routing_harness import RoutingHarness
from tests.support.work import own_calls

ANNOTATIONS = 9000
"""About as many as fit into the API server's limit of 256 KiB."""


def calls(work, *arguments):
    with own_calls() as counted:
        work(*arguments)
    return counted.calls


def named(pattern, count=ANNOTATIONS):
    return {pattern.format(number): "" for number in range(count)}


def test_misspelled_policy_annotations_take_a_few_calls_each():
    annotations = named(PREFIX + "affinity{}")
    assert calls(read_policy, annotations, GLOBAL_DEFAULT) < 5 * ANNOTATIONS


@pytest.mark.parametrize("pattern", [PREFIX + "global{}", "replicatr{}.dev/global", "a{}"])
def test_misspelled_opt_ins_take_a_few_calls_each(pattern):
    assert calls(list, opt_in_typos(named(pattern), {})) < 10 * ANNOTATIONS


def test_misspelled_opt_in_is_found_among_thousands_of_other_annotations():
    annotations = named("example.com/note{}") | {f"{PREFIX}globl": "true"}
    [typo] = opt_in_typos(annotations, {})
    assert typo.endswith(f"rename it to {PREFIX}global")


@pytest.mark.parametrize(("count", "events"), [(9, 9), (10, 10), (2000, 10)])
def test_misspelled_annotations_cause_a_limited_number_of_events(count, events):
    east = RoutingHarness()
    east.pods(1)
    east.service(**named("affinity{}", count))
    east.settle()
    assert [reason for reason, _ in east.events] == ["UnknownAnnotation"] * events


def test_coverage_of_ports_takes_a_few_calls_for_each_port_of_each_port_set():
    def endpoint(number):
        return Endpoint(f"10.0.0.{number}", tuple(Port(f"p{n}", n + number) for n in range(100)))

    endpoints = Endpoints(map(endpoint, range(1, 101)))
    uses = {("IPv4", (f"p{n}", "TCP")) for n in range(100)}
    assert calls(served_uses, uses, [endpoints]) < 5 * 100 * 100


def test_matching_node_ports_takes_a_few_calls_for_each_port():
    known = [ServicePort(f"p{n}", "TCP", n, n, None, 30000 + n) for n in range(1, 2001)]
    wanted = [one._replace(name="", node_port=0) for one in known]
    assert calls(with_node_ports, wanted, known) < 30 * len(known)
    assert [one.node_port for one in with_node_ports(wanted, known)] == [*range(30001, 32001)]
