"""A ServiceImport keeps its live endpoints while an unknown exporter prevents changes to it."""

import pytest

from clusters.model import Endpoint, Port
from clusters.names import source_cluster_of
from tests.clusters.multicluster.import_store import GRPC, HTTP, export
from tests.support.routing_harness import RoutingHarness


def held(**exports):
    """Import these exports, and then start an agent that has heard from no cluster."""
    east = RoutingHarness()
    east.exports = exports
    east.settle()
    east.replace_agent()
    return east


def hear(east, cluster, *ports):
    """Receive an export with these ports, and one pod that listens on 8080 for the first."""
    east.exports[cluster] = export({"west": 1, "north": 2}[cluster], ports=list(ports))
    listening = Port(ports[0]["name"], 8080, ports[0]["protocol"])
    east.remote[cluster] = [Endpoint("10.9.0.1", (listening,))]
    east.settle()
    east.settle(60)


def served_by(east, cluster):
    return {
        (entry["addresses"][0], port["name"], port["port"])
        for one in east.slices()
        for entry in one["endpoints"]
        for port in one["ports"]
        if source_cluster_of(one) == cluster and entry["conditions"]["ready"]
    }


@pytest.mark.parametrize("cluster", ["west", "north"])
@pytest.mark.parametrize(
    "ports",
    [[HTTP | {"port": 81}], [HTTP | {"name": "web"}], [HTTP | {"port": 81}, GRPC | {"port": 80}]],
    ids=["renumbered", "renamed", "number reused"],
)
def test_a_cluster_that_edits_its_port_keeps_serving_the_held_port(cluster, ports):
    east = held(west=export(1), north=export(2))
    hear(east, cluster, *ports)
    assert served_by(east, cluster) == {("10.9.0.1", "http", 8080)}


def test_the_oldest_export_serves_a_renumbered_port_after_a_time_without_pods():
    east = held(west=export(1), north=export(2))
    hear(east, "west", HTTP)
    east.publish(west=0)
    east.settle()
    east.planner.release("west", None)
    assert east.active_clusters() == {"north"}
    hear(east, "west", HTTP | {"port": 81})
    assert served_by(east, "west") == {("10.9.0.1", "http", 8080)}


@pytest.mark.parametrize("port", [HTTP | {"protocol": "UDP"}, GRPC])
def test_an_unrelated_port_does_not_serve_the_held_port(port):
    east = held(west=export(1), north=export(2))
    hear(east, "west", port)
    assert served_by(east, "west") == set()


@pytest.mark.parametrize("port", [HTTP | {"port": 81}, HTTP | {"name": "web"}])
def test_an_export_that_lost_a_port_conflict_stays_out_while_the_winner_is_unknown(port):
    east = held(west=export(1), north=export(2, ports=[port]))
    hear(east, "north", port)
    assert east.active_clusters() == {"west"}
