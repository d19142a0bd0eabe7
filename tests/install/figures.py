"""Records how long clients fail during a test's fault, for the manual's table of other faults.

No test asserts on these times. The release check keeps them in its journal.
"""

import time
from contextlib import contextmanager

from bench import machine
from bench.outage_report import CALM_SECONDS, summarize
from testbed.install.setups import installed_commit


class Stopwatch:
    """Adds the figures of one test to its report."""

    def __init__(self, cluster, record_property):
        commit = installed_commit(cluster)
        self._about = {"commit": commit, "release": machine.release(commit)}
        self._about |= {"kubernetes": cluster.version(), **machine.describe()}
        self._record_property = record_property

    @contextmanager
    def __call__(self, title, traffic, fault, *, worst):
        """Apply a fault that yields its start. ``worst`` is the target in seconds."""
        with fault as start:
            yield start
            last = max((one.began for one in traffic.failures(start)), default=start)
            requests = traffic.between(start, max(time.monotonic(), last + CALM_SECONDS))
        about = self._about | {"scenario": title, "date": machine.timestamp()}
        about |= {"load": machine.load()[:1]}
        run = {"about": about, "worst": worst, **summarize(requests, start)}
        self._record_property("figures", run)
