"""Runs an ordinary agent for ``replicator demo``, whose probes cross the demo's pod network.

Usage: ``python -m replicator.lab.demo.agent --config FILE``.
"""

import os
import sys
from pathlib import Path

from clusters.runtime.clock import SystemClock
from replicator.cli.agent import run_agent
from replicator.config import load_config
from replicator.daemon.surroundings import Surroundings
from replicator.lab.demo.network import FILE, ProbeDialer

if __name__ == "__main__":
    path = Path(sys.argv[2])
    clock = SystemClock()
    config = load_config(path, os.environ)
    dialer = ProbeDialer(path.parent.with_name(FILE), config.cluster, clock)
    run_agent(path, clock, Surroundings(dial=dialer.dial))
