"""The check of a dead pod that runs with pod addresses and with node ports."""

from testbed.install import additions, partial_outages
from testbed.install.additions import PAIR
from testbed.install.clusters import RECOVERY
from testbed.install.traffic import sending


def only_the_dead_pod_loses_its_traffic(clusters, traffic, measured=None):
    """The clusters must have ``twenty_services``. The benchmark measures pod addresses."""
    east, north, nodes = clusters["east"], clusters["north"], additions.HEALTHY[PAIR]
    without_pod = {PAIR: nodes - {north.nodes[1].name}}
    title = "One remote pod is dead but Ready, with 20 services in use (node ports)"
    with sending(east, [PAIR]) as pair:
        pair.settles({PAIR: nodes})
        fault = partial_outages.pod_is_dead(north)
        with (
            traffic.stays({"remote": {"c2", "c3", "c3b"}}),
            measured(title, pair, fault, worst=20) if measured else fault as start,
        ):
            pair.settles(without_pod)
            assert pair.failures(start), "the fault did not affect the client"
            with pair.stays(without_pod):
                assert "service_endpoint_unreachable" in east.findings()
        pair.settles({PAIR: nodes}, within=RECOVERY)
