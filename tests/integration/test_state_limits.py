"""``history`` and ``diff`` with more state than the inspection oracle writes."""

import pytest

from replicator.reports.api.queries import MOST_CHANGES
from tests.integration.inspection.clusterset import Clusterset
from tests.integration.inspection.model import CLUSTERS, Pod


@pytest.fixture
def clusterset():
    agents = Clusterset()
    for name in CLUSTERS:
        agents.start(name)
    yield agents
    agents.close()


def publish(agents, **counts):
    pods = {
        Pod("fjord", service, f"10.1.{number // 250}.{number % 250 + 1}"): True
        for service, count in counts.items()
        for number in range(count)
    }
    agents.write_source("fjord", pods)
    agents.settle(CLUSTERS, CLUSTERS)


def test_history_says_when_a_service_has_more_changes_than_it_lists(clusterset):
    for count, truncated in ((MOST_CHANGES, False), (MOST_CHANGES + 1, True)):
        publish(clusterset, cart=count)
        found = clusterset.document("history", "shop/cart", "--at", "mesa", at="fjord")
        assert (len(found["items"]), found["truncated"]) == (MOST_CHANGES, truncated)


def test_history_starts_later_once_another_services_changes_fill_the_buffer(clusterset):
    publish(clusterset, cart=1)
    added = clusterset.now
    for count in (1000, 0) * 5:
        publish(clusterset, cart=1, pay=count)
    found = clusterset.document("history", "shop/cart", at="mesa")
    assert (found["items"], found["unchanged_total"], found["truncated"]) == ([], 1, True)
    assert int(found["since"]) >= added


def test_history_of_an_unknown_service_suggests_a_known_one(clusterset):
    publish(clusterset, cart=1)
    assert "did you mean shop/cart?" in clusterset.run("history", "shop/crat", at="mesa").error


def test_diff_finds_a_collected_removal_in_a_peers_paged_state(clusterset):
    publish(clusterset, cart=1000, pay=1000)
    before = clusterset.save(clusterset.run("snapshot", "export", at="fjord").out)
    publish(clusterset, cart=999, pay=1000)
    clusterset.sleep(25)
    found = clusterset.document("diff", before, "mesa", at="fjord")
    assert [(row["change"], row["address"]) for row in found["items"]] == [
        ("removed", "10.1.3.250")
    ]
    assert found["complete"]
