"""The scenarios of the outage benchmark, and their targets."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import NamedTuple

from testbed.install import additions, fleet, outages, partial_outages, scenarios, workload, xds
from testbed.install.clusters import Cluster
from testbed.install.scenarios import timed
from testbed.install.traffic import Traffic

from .fleet.layout import FLEETS


class Stage(NamedTuple):
    """What a fault acts on."""

    local: Cluster
    """The client's cluster."""
    remote: Cluster
    spare: Cluster
    traffic: Traffic


class Scenario(NamedTuple):
    """A fault, the Services that the client uses meanwhile, and the target."""

    title: str
    fault: Callable[[Stage], AbstractContextManager[float]]
    worst: float | None
    """Seconds until the last failed connection. 0 allows no failure; None sets no limit."""
    services: Sequence[str] = tuple(workload.HEALTHY)
    seconds: float = 15
    """How long the client is observed after the fault begins, at most."""
    ends_early: bool = True
    """Whether a run may end once the target time has passed and the failures have stopped."""
    must_fail: bool = True
    """Whether a run without a failed connection shows that the fault had no effect."""
    finding: str | None = None
    """A code. If set, ``worst`` limits the time until ``doctor`` reports it."""
    bystanders: bool = False
    """Whether the fault spares ``services``, so that no other cluster may answer them."""
    client: str = "east"
    keeps_leader: bool = False
    keeps_routes: bool = False
    setup: str = "routed"
    """The clusters that it needs, from ``SETUPS``."""
    additions: Callable[[Collection[Cluster]], AbstractContextManager[object]] = nullcontext
    """Deploys what it needs beyond the shared workload."""


class FleetScenario(NamedTuple):
    """A fault of some invented nodes in a large cluster, and the target."""

    title: str
    worst: float | None
    """Seconds until no dead endpoint is used. None if the machine's speed decides."""
    nodes: Sequence[int]
    shift: int = 1
    """Each repetition adds this to the numbers of the nodes."""


FLEET_SIZES = FLEETS["200-full"].sizes()
FLEET_LIMIT = 60
"""How long the client is observed after the fault begins, at most."""
FLEET_SCENARIOS = {
    "fleet-node": FleetScenario("At 200 services, one node is unreachable", 10, [59], shift=-1),
    "fleet-nodes": FleetScenario(
        "At 200 services, 15 nodes in all zones are unreachable", 15, range(0, fleet.NODES, 4)
    ),
    "fleet-zone": FleetScenario(
        "At 200 services, a zone is unreachable", None, range(0, fleet.NODES, fleet.ZONES)
    ),
    "fleet-region": FleetScenario("At 200 services, a region goes dark", None, range(fleet.NODES)),
}


class GoodputScenario(NamedTuple):
    """A fault among servers with a limited accept rate, and the target. Shares are from 0 to 1."""

    title: str
    fault: Callable[[Stage], AbstractContextManager[object]]
    load: float
    """The client's rate, as a share of what all three clusters can serve."""
    seconds: int
    survivors: Sequence[str] = ("east", "west", "north")
    blames_leader: bool = False
    """Whether ``doctor`` must name the leader's node, and every endpoint must stay in use."""

    @property
    def without_failover(self) -> float:
        """The goodput if no endpoint is ever turned off."""
        return len(self.survivors) / 3

    @property
    def possible(self) -> float:
        """The goodput that the survivors can serve."""
        return min(1, self.without_failover / self.load)


GOODPUT_SCENARIOS = {
    "blind-leader": GoodputScenario(
        "Only the leader cannot reach remote pods, at 50% load",
        lambda at: outages.leader_blind(at.local, at.remote, at.spare),
        load=0.5,
        seconds=40,
        blames_leader=True,
    ),
    "dark-busy": GoodputScenario(
        "Region goes dark at 90% load",
        lambda at: outages.dark(at.remote),
        load=0.9,
        seconds=100,
        survivors=("east", "west"),
    ),
}


def _webhook(delay: int) -> Scenario:
    return Scenario(
        f"Region goes dark while a webhook delays every write by {delay} s",
        lambda at: scenarios.region_goes_dark_with_slow_writes(at.local, at.remote, delay),
        worst=5 + 2 * delay,
        seconds=15 + 3 * delay,
        keeps_leader=True,
    )


def _no_agent(client: str, mode: str) -> Scenario:
    return Scenario(
        f"Local pods die while no agent runs ({mode})",
        lambda at: scenarios.pods_die_without_agents(at.local),
        worst=2,
        services=["local"],
        client=client,
    )


def _local_zone(title: str, worst: float, *, with_leader: bool) -> Scenario:
    return Scenario(
        f"{title} (import, backend Service and xDS)",
        lambda at: partial_outages.local_zone_goes_dark(at.local, with_leader=with_leader),
        worst=worst,
        services=partial_outages.SUPPLIED,
        seconds=25,
        additions=additions.backed,
    )


def _dead_pod(note: str = "", setup: str = "routed") -> Scenario:
    return Scenario(
        f"One remote pod is dead but Ready, with 20 services in use{note}",
        lambda at: partial_outages.pod_is_dead(at.remote),
        worst=20,
        services=[additions.PAIR],
        seconds=60,
        setup=setup,
        additions=additions.twenty_services,
    )


SCENARIOS = {
    "dark": Scenario("Region goes dark", lambda at: timed(outages.dark(at.remote)), 5),
    "node-ports": Scenario(
        "Region goes dark (node ports, one pod CIDR in all clusters)",
        lambda at: timed(outages.dark(at.remote)),
        worst=5,
        setup="shared-cidr-dual",
    ),
    "pod-network": Scenario(
        "Pod network is cut", lambda at: timed(outages.pod_network_cut(at.remote)), 5
    ),
    "remote-agents": Scenario(
        "Only its agents die",
        lambda at: timed(outages.agents_down(at.remote, abruptly=True)),
        worst=0,
        keeps_routes=True,
    ),
    "remote-zone": Scenario(
        "One remote zone is unreachable, its pods still Ready",
        lambda at: scenarios.remote_zone_is_unreachable(at.remote),
        worst=7,
    ),
    "service": Scenario(
        "One of 20 services in use is blocked in a reachable region",
        lambda at: partial_outages.service_is_blocked(at.remote),
        worst=15,
        services=[additions.SOLO],
        seconds=30,
        additions=additions.twenty_services,
    ),
    "dead-pod": _dead_pod(),
    "dead-pod-node-ports": _dead_pod(" (node ports)", "shared-cidr-dual"),
    "stops-listening": Scenario(
        "A local and a remote pod stop listening (other services in their zones)",
        lambda at: partial_outages.pods_stop_listening(at.local, at.remote),
        worst=0,
        services=tuple(additions.DATABASES),
        bystanders=True,
        additions=additions.databases,
    ),
    "blip": Scenario(
        f"Preferred region is dark, and the other returns from a {scenarios.BLIP} s outage",
        lambda at: scenarios.spare_region_blips(at.remote, at.spare, at.traffic),
        worst=4,
        services=[additions.ORDERED],
        ends_early=False,
        must_fail=False,
        additions=additions.ordered,
    ),
    "loss-50": Scenario(
        "Region loses 50% of its packets each way",
        lambda at: scenarios.region_loses_packets(at.remote, 50),
        worst=30,
        seconds=60,
        ends_early=False,
    ),
    "loss-primary": Scenario(
        "A primary with 12 pods loses 70% of its packets, and the backup has 5 "
        "(HTTP with a deadline of 3 s, watched for 90 s)",
        lambda at: scenarios.packets_to_region_are_lost(at.remote, 70),
        worst=30,
        services=[additions.PRIMARY],
        seconds=90,
        ends_early=False,
        additions=additions.primary,
    ),
    "loss-20": Scenario(
        "Region loses 20% of its packets each way",
        lambda at: scenarios.region_loses_packets(at.remote, 20),
        worst=120,
        seconds=130,
        finding="packet_loss",
    ),
    "dark-one-pod": Scenario(
        "Region goes dark (one pod per cluster)",
        lambda at: timed(outages.dark(at.remote)),
        worst=5,
        additions=additions.one_pod,
    ),
    "zone-one-pod": Scenario(
        "One remote zone is unreachable (one pod per service and cluster)",
        lambda at: scenarios.remote_zone_is_unreachable(at.remote),
        worst=7,
        additions=partial(additions.one_pod_and_solo, same_zone=False),
    ),
    "service-one-pod": Scenario(
        "One service is blocked (one pod per service and cluster)",
        lambda at: partial_outages.service_is_blocked(at.remote),
        worst=15,
        services=[additions.SOLO],
        seconds=30,
        additions=partial(additions.one_pod_and_solo, same_zone=True),
    ),
    "local-zone": _local_zone("Local zone goes dark", 7, with_leader=False),
    "local-zone-leader": _local_zone("Local zone goes dark with the leader", 12, with_leader=True),
    "no-agent": _no_agent("east", "nftables"),
    "no-agent-iptables": _no_agent("west", "iptables"),
    "leader-killed": Scenario(
        "Leader is killed as a region goes dark",
        lambda at: scenarios.region_goes_dark_as_leader_dies(at.local, at.remote),
        worst=7,
        seconds=25,
    ),
    "leader-frozen": Scenario(
        "Leader freezes as the local pods of an import die",
        lambda at: scenarios.pods_die_as_leader_freezes(at.local),
        worst=7,
        services=["imported"],
        seconds=25,
    ),
    "api-connections": Scenario(
        "Leader's API connections die silently, then the local pods of an import",
        lambda at: scenarios.pods_die_after_api_connections(at.local),
        worst=12,
        services=["imported"],
        seconds=25,
    ),
    "webhook-3s": _webhook(3),
    "webhook-10s": _webhook(10),
    "api-server": Scenario(
        "Region goes dark while the API server is down for a minute (Envoy with xDS)",
        lambda at: scenarios.region_goes_dark_without_api_server(at.local, at.remote),
        worst=5,
        services=[xds.NAME],
        seconds=scenarios.API_OUTAGE_LEAD,
        ends_early=False,
        keeps_leader=True,
    ),
    "terminating": Scenario(
        "Last local pods terminate while all other regions are unreachable",
        lambda at: scenarios.pods_terminate_while_isolated(at.local, at.traffic),
        worst=0,
        services=["local", "spread", "imported"],
    ),
    "own-zone": Scenario(
        "Local zone goes dark with the leader and all pods",
        lambda at: scenarios.own_zone_goes_dark(at.local),
        worst=None,
        seconds=80,
    ),
}
