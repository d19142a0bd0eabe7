"""The checks of direct connections that every network mode must pass."""

import json
import time

from testbed.install import outages
from testbed.install.scenarios import timed
from testbed.install.stock import servers
from testbed.waiting import wait_for

CLOSING = "--close-connections-after=2s", "--wait", "--timeout=150s"


def counted(site):
    explained = site.local.replicator("explain", "stock/main", "--output=json")
    count = json.loads(explained)["connections"]
    assert count["uncounted"] == []
    return sum(row["connections"] for row in count["items"] if row["cluster"] == "north")


def leave_a_dark_region(site, measured):
    with site.connected() as clients, timed(outages.dark(site.north)) as start:
        clients.settle(site.spare, within=90)
        worst = 15 if site.via == "ingress" else None
        measured.moved(f"A region goes dark ({site.path})", clients, start, site.spare, worst=worst)


def are_counted_and_follow_a_drain(site, measured):
    orphans = servers.sockets(site.north)  # A server keeps its end of what an outage closed.
    with site.connected() as clients:

        def held():
            return len(servers.sockets(site.north) - orphans)

        wait_for(lambda: counted(site) == held() > 0, "the count to equal the servers' sockets", 30)
        start, worst = time.monotonic(), 22 if site.via == "ingress" else None
        with site.drained(*CLOSING) as result:
            assert "no connection to north remains open in east, west" in result["notes"]
            assert held() == 0
            clients.settle(site.spare)
            measured.moved(f"A drain ({site.path})", clients, start, site.spare, worst=worst)


CHECKS = are_counted_and_follow_a_drain, leave_a_dark_region
