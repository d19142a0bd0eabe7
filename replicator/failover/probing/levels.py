"""The probe intervals and outage thresholds of clusters, zones, nodes, services and pods.

The times are empirical. They trade the speed of a failover against probes and needless moves.
"""

from dataclasses import dataclass
from math import inf

TICK_SECONDS = 0.25
"""Gives six rounds of probes within the shortest outage time, that of a cluster."""
OUTAGE_FAILURES = 10
"""The consecutive failures that an outage needs on a path without packet loss.

Even at 30% loss that has yet to be measured, such a run has odds of 6 in a million.
"""
PAUSE_SECONDS = 10.0
"""A tunnel that reconnects is back this soon, so until then a lost cluster is probed every tick."""
MISSES = 6
"""The failures on each port after which a service that never accepted a probe is reported."""
REST_SECONDS = 12.0
"""The time between rechecks of one dead address and port in a cluster that answers.

Routers and NATs keep each unanswered connect for a minute or more, and some have few slots.
"""


@dataclass(frozen=True, slots=True, eq=False)
class Level:
    """The probe timing, in seconds, for all clusters, zones, nodes, services, ports or pods.

    ``outage`` is how long one of them must fail to be marked down. The other times are its probe
    intervals: with traffic, without traffic, while suspected of an outage, failing and recovering.
    """

    name: str
    outage: float
    """Longer than at the wider levels, whose verdicts explain more."""
    in_use: float
    standby: float
    in_doubt: float
    failing: float
    """The group is down, or keeps failing without a verdict."""
    recovering: float


# fmt: off
#                            outage  in_use  standby  in_doubt  failing       recovering
CLUSTER =  Level("cluster",  1.5,    0.5,    0.5,     0.05,     0.5,          0.5)
ZONE =     Level("zone",     2.5,    1.0,    1.0,     0.1,      1.0,          0.5)
NODE =     Level("node",     4.0,    2.0,    4.0,     0.25,     4.0,          1.0)
SERVICE =  Level("service",  6.0,    inf,    inf,     0.5,      2.0,          1.0)
PORT =     Level("port",     8.0,    2.0,    4.0,     0.5,      4.0,          1.0)
ENDPOINT = Level("endpoint", 6.0,    10.0,   30.0,    0.5,      REST_SECONDS, 1.0)
# fmt: on

LEVELS = (CLUSTER, ZONE, NODE, SERVICE, PORT, ENDPOINT)
PLACES = (CLUSTER, ZONE, NODE)
"""A verdict on a place also moves the services that were not seen to fail there."""
