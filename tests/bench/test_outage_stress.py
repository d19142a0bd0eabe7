"""The counts of the outage benchmark's stress run."""

import json

import pytest
from structlog.testing import capture_logs

from bench.outage_stress import _VERDICT, LeaderChanges
from replicator.failover.probing.prober import _log_changes
from replicator.failover.routing.model import DataPath, Loss
from testbed.install.clusters import Leadership


def test_a_takeover_and_the_later_restart_of_the_deposed_agent_count_once():
    changes = LeaderChanges(Leadership("a", transitions=1, restarts=0))
    changes.observe(Leadership("b", transitions=2, restarts=0), planned=False)
    changes.observe(Leadership("b", transitions=2, restarts=1), planned=False)
    assert changes.count == 1


def test_a_planned_restart_adds_no_change_and_keeps_the_earlier_ones():
    changes = LeaderChanges(Leadership("a", transitions=1, restarts=0))
    changes.observe(Leadership("b", transitions=2, restarts=1), planned=False)
    changes.observe(Leadership("c", transitions=4, restarts=0), planned=True)
    assert changes.count == 1
    changes.observe(Leadership("d", transitions=5, restarts=1), planned=False)
    assert changes.count == 2


@pytest.mark.parametrize("severe", [False, True])
def test_logged_packet_loss_counts_as_a_verdict_only_if_it_is_severe(severe):
    with capture_logs() as entries:
        _log_changes("west", DataPath(), DataPath(loss=Loss(30, since_ns=1, severe=severe)))
    [entry] = entries
    assert bool(_VERDICT.search(json.dumps(entry))) is severe
