"""The checks of closing that run on every network, and for clients behind both proxy modes."""

from testbed.install import outages
from testbed.install.stock import servers
from testbed.install.stock.results import CLIENTS
from testbed.install.stock.scenarios import SERVICE

HOLDING = tuple(name for name in CLIENTS if name != "http")
"""The clients that keep a silent connection. aiohttp drops one when a request times out."""
QUIET = 12
"""Seconds of observation, in which a wrong closing would have happened."""


def all_in(cluster):
    return {name: {cluster} for name in CLIENTS}


def stay_in_north(clients):
    assert clients.watch(QUIET) == all_in("north")
    clients.assert_undisturbed("north")


def leave_a_dark_region(site):
    with site.connected() as clients, outages.dark(site.north):
        clients.settle(site.spare)


def follow_a_drain_with_a_closing_delay(site):
    with site.connected() as clients, site.drained("--close-connections-after=2s"):
        clients.settle(site.spare)


def follow_a_failback_while_another_service_stays(site):
    with site.connected(close_after="2s") as clients, site.connected("other") as bystanders:
        for service in (SERVICE, "other"):
            servers.add_local_pods(site.local, service)
        clients.settle(site.client)
        site.wait_for_route(site.client, "other")
        stay_in_north(bystanders)


CHECKS = (
    leave_a_dark_region,
    follow_a_drain_with_a_closing_delay,
    follow_a_failback_while_another_service_stays,
)
