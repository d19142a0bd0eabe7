"""Whose answers show that a cluster or zone works, as a table of cases."""

import pytest

from clusters.model import Endpoint, Port, ServiceKey
from tests.support.probing import SimulatedPath

FIELDS = {"pod": {"node": "n", "pod": "p"}, "node port": {"node": "n"}, "external": {}}
OWN, OTHER = ServiceKey("shop", "own"), ServiceKey("shop", "other")


def endpoints(net, kinds):
    return [
        Endpoint(f"10.{net}.0.{host}", (Port("", 8080),), zone="a", **FIELDS[kind])
        for host, kind in enumerate(kinds, 1)
    ]


# The first endpoint of the own service is judged. All endpoints name the same zone.
@pytest.mark.parametrize(
    ("own", "other", "agent", "for_cluster", "for_zone"),
    [
        (["pod"], ["external"] * 3, "silent", True, True),
        (["external"], ["external"], "silent", True, True),
        (["external"], ["pod"], "heard", True, False),
        (["external"] * 2, ["pod"], "heard", True, True),
        (["external"] * 2, ["pod"], "silent", False, False),
        (["external"] * 2, ["pod"], "silent after the pods died", True, True),
        (["external"], ["node port"], "silent", False, False),
        (["node port"], ["external"], "silent", True, True),
        (["node port"], ["pod"], "silent", False, False),
        (["external", "pod"], ["pod"], "silent", True, False),
    ],
)
def test_endpoint_vouches_for_a_place_unless_surer_ones_decide(
    own, other, agent, for_cluster, for_zone
):
    path = SimulatedPath({OWN: endpoints(1, own), OTHER: endpoints(2, other)}, probe_services=True)
    table = path.run(5).monitor.table
    if agent == "silent after the pods died":
        path.fail(lambda target: target.pod_name).run(15)
    table.note_agent(None)
    if agent != "heard":
        table.note_agent(path.now)
    [target] = (one for one in table.services[OWN].published if one.address == "10.1.0.1")
    assert table.vouches(target, table.cluster) is for_cluster
    assert table.vouches(target, table.zones["a"]) is for_zone
    assert table.vouches(target, table.services[OWN])
