"""The check of a dead pod that runs with pod addresses and with node ports."""

from testbed.install import additions, partial_outages
from testbed.install.additions import PAIR
from testbed.install.clusters import RECOVERY
from testbed.install.traffic import sending


def only_the_dead_pod_loses_its_traffic(clusters, traffic):
    east, north, nodes = clusters["east"], clusters["north"], additions.HEALTHY[PAIR]
    without_pod = {PAIR: nodes - {north.nodes[1].name}}
    with additions.twenty_services(clusters.values()), sending(east, [PAIR]) as pair:
        pair.settles({PAIR: nodes})
        with (
            traffic.stays({"remote": {"c2", "c3", "c3b"}}),
            partial_outages.pod_is_dead(north) as start,
        ):
            pair.settles(without_pod)
            assert pair.failures(start), "the fault did not affect the client"
            with pair.stays(without_pod):
                assert "service_endpoint_unreachable" in east.findings()
        pair.settles({PAIR: nodes}, within=RECOVERY)
