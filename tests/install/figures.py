"""Records how long clients fail or take to move during a test's fault, for the results pages.

No test asserts on these times. The release check compares them with their targets.
"""

import time
from contextlib import contextmanager

from bench import machine
from bench.outage_report import CALM_SECONDS, summarize
from testbed.install.setups import installed_commit
from testbed.install.stock.results import CLIENTS, arrival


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
        self._record(title, worst, summarize(requests, start))

    def moved(self, title, clients, start, to, *, worst=None, only=CLIENTS):
        """Record when each open connection reached ``to``, after the test has seen it settle."""
        arrivals = {name: arrival(clients.results[name], to) for name in only}
        moved = {name: at and round(at - start, 3) for name, at in arrivals.items()}
        self._record(title, worst, {"moved": moved})

    def _record(self, title, worst, figures):
        about = self._about | {"scenario": title, "date": machine.timestamp()}
        about |= {"load": machine.load()[:1]}
        self._record_property("figures", {"about": about, "worst": worst, **figures})
