"""One seed of the oracle, whose every history has a restart during an outage."""

from tests.modes.oracle import check


def test_directories_and_api_servers_given_the_same_history_route_alike():
    check(0)
