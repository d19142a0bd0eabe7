"""Runs an agent whose clock and probe results are controlled by ``replicator chaos``.

Usage: ``python -m replicator.lab.chaos.agent --config FILE``.
"""

import sys
from pathlib import Path

from replicator.cli.agent import run_agent
from replicator.daemon.surroundings import Surroundings
from replicator.lab.chaos.pod_network import PodNetwork
from replicator.lab.chaos.skewed_clock import SetClock

if __name__ == "__main__":
    config = Path(sys.argv[2])
    clock = SetClock(config.with_name("clock.json"))
    run_agent(config, clock, Surroundings(dial=PodNetwork(config.parent, clock).dial))
