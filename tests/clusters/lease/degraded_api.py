"""Leader election while the API server fails or ignores a share of all requests.

``python -m tests.clusters.lease.degraded_api`` prints the takeover times.
"""

import statistics
import sys
from random import Random

from tests.clusters.lease.election_simulation import ElectionSimulation, Network

FAULTS = {
    "none": Network(),
    "10% fail": Network(failing=0.1),
    "33% fail": Network(failing=1 / 3),
    "50% fail": Network(failing=0.5),
    "33% hang": Network(hanging=1 / 3),
}
_LIMIT_SECONDS = 600.0


def degraded(seed, network):
    """Return a simulation, its leader and its standby at the moment when ``network`` begins."""
    sim = ElectionSimulation(Random(seed))
    leader = sim.add()
    sim.run(1)
    standby = sim.add()
    sim.run(sim.rng.uniform(5, 7))
    sim.network = network
    return sim, leader, standby


def takeover_seconds(seed, network):
    """Return the time from the loss of the leader's node until the standby may write."""
    sim, leader, standby = degraded(seed, network)
    sim.run(10)
    leader.alive, leader.unreachable, lost_at = False, True, sim.t
    return sim.until(lambda: sim.writes(standby) or sim.t > lost_at + _LIMIT_SECONDS, limit=1e9)


def takeover_percentiles(network, runs):
    """Return the median and the 90th percentile of :func:`takeover_seconds`."""
    seconds = [takeover_seconds(seed, network) for seed in range(runs)]
    deciles = statistics.quantiles(seconds, n=10)
    return deciles[4], deciles[8]


def replaced_leaders(network, runs):
    """Return in how many runs of five minutes a live leader loses the lease."""
    replaced = 0
    for seed in range(runs):
        sim, leader, _ = degraded(seed, network)
        sim.run(300)
        replaced += sim.holders() != [leader.me]
    return replaced


if __name__ == "__main__":
    for name, fault in FAULTS.items():
        median, ninetieth = takeover_percentiles(fault, 100)
        sys.stdout.write(
            f"{name}: takeover in {median:.1f} s at the median and {ninetieth:.1f} s at the 90th "
            f"percentile; live leader replaced in {replaced_leaders(fault, 100)} of 100 runs\n"
        )
