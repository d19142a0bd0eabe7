"""The checks of closing that run on every network, and for clients behind both proxy modes."""

import re
import time

from testbed.install import outages
from testbed.install.load import FAILED
from testbed.install.scenarios import timed
from testbed.install.stock import servers
from testbed.install.stock.outages import QUIET
from testbed.install.stock.results import CLIENTS
from testbed.install.stock.scenarios import SERVICE

SYN_RETRY = 1
"""Seconds after which Linux repeats an unanswered SYN."""
HOLDING = tuple(name for name in CLIENTS if name != "http")
"""The clients that keep a silent connection. aiohttp drops one when a request times out."""
PATIENT = "http2", "postgres", "redis"
"""The clients that outlast a longer outage.

A gRPC server drops a connection whose data is unacknowledged for 20 s. A unary client then
reconnects, and one that only reads a stream never learns of it.
"""


def all_in(cluster):
    return {name: {cluster} for name in CLIENTS}


def stay_in_north(*groups):
    start = time.monotonic()
    groups[0].watch(QUIET)
    for clients in groups:
        assert clients.answered_by(start) == all_in("north")
        clients.assert_undisturbed("north")


def leave_a_dark_region(site, measured):
    """Open connections move, and those that begin during the outage succeed in the spare region."""
    with (
        site.connected() as clients,
        site.requesting() as newcomer,
        timed(outages.dark(site.north)) as start,
    ):
        dark_since = time.monotonic()
        clients.settle(site.spare)
        measured.moved(f"A region goes dark ({site.path})", clients, start, site.spare, worst=6)
        requests = newcomer.between(dark_since, time.monotonic())
        assert {one.reply for one in requests} == {site.spare}
        assert requests[0].seconds >= SYN_RETRY, "the first handshake did not go to the dark region"


def follow_a_drain_with_a_closing_delay(site, measured):
    with site.connected() as clients:
        assert re.search(r"Open connections: \d+ to north \(the route uses", site.explained())
        with timed(
            site.drained("--close-connections-after=2s", "--wait", "--timeout=60s")
        ) as start:
            assert not [seen for seen in clients.watch(1).values() if "north" in seen]
            clients.settle(site.spare)
            measured.moved(f"A drain ({site.path})", clients, start, site.spare, worst=12)
            shown = site.explained()
            assert " to north" not in shown.partition("Open connections:")[2], shown


def follow_a_failback_while_another_service_stays(site, measured):
    with (
        site.connected(close_after="2s") as clients,
        site.connected("other", close_after="never") as bystanders,
    ):
        start = time.monotonic()
        for service in (SERVICE, "other"):
            servers.add_local_pods(site.local, service)
        clients.settle(site.client)
        measured.moved(f"Local pods return ({site.path})", clients, start, site.client, worst=22)
        site.wait_for_route(site.client, "other")
        stay_in_north(bystanders)


def come_home_by_default(site, measured):
    """The clients start before their Service has ever had a local pod."""
    with site.connected() as clients:
        come_home(site, clients, measured, site.path)


def come_home(site, clients, measured, variant):
    start = time.monotonic()
    servers.add_local_pods(site.local, SERVICE)
    clients.settle(site.client)
    title = f"Local pods return, no annotation ({variant})"
    measured.moved(title, clients, start, site.client, worst=50)
    for name in CLIENTS:
        assert [one.cluster for one in clients.since(start, name)].count(FAILED) <= 1, name
