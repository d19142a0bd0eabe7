"""The agent of ``replicator chaos``, whose probes of single pods can time out too.

Usage: ``python -m tests.soak.agent --config FILE``. Probes open no socket.
"""

import json
import sys
from pathlib import Path

from replicator.cli.agent import run_agent
from replicator.daemon.surroundings import Surroundings
from replicator.failover.probing.result import Result
from replicator.lab.chaos.pod_network import PodNetwork
from replicator.lab.chaos.skewed_clock import SetClock

SILENT_PODS = "silent.json"
"""The file beside the configuration that lists the addresses which drop all packets."""


def main(config):
    clock = SetClock(config.with_name("clock.json"))
    network, silent = PodNetwork(config.parent, clock), config.with_name(SILENT_PODS)

    async def dial(address, port, seconds):
        if silent.exists() and address in json.loads(silent.read_bytes()):
            await clock.sleep(seconds)
            return Result.TIMEOUT, seconds
        return await network.dial(address, port, seconds)

    run_agent(config, clock, Surroundings(dial=dial))


if __name__ == "__main__":
    main(Path(sys.argv[2]))
