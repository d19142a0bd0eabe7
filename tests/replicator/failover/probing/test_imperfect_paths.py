"""NATs, small routers, tunnels that pause, and slow relays between the clusters."""

from collections import Counter, defaultdict
from random import Random

import pytest

from replicator.failover.probing.result import Result
from tests.replicator.failover.probing.node_layouts import NODES, fleet, on
from tests.replicator.failover.probing.zone_layouts import in_zones, spread
from tests.support.probing import CART, VAULT, SimulatedPath, pods
from tests.support.slow_cases import slow_after_first

pytestmark = pytest.mark.extended

SMALL = {
    "no topology": {CART: pods(3), VAULT: pods(1, "10.2.0.")},
    "a zone for each pod": {CART: spread(size=1), VAULT: spread("b", 1, net=2)},
    "shared pods": {CART: spread(size=1), VAULT: spread(size=1)},
}


def started(published, interval=1.0):
    path = SimulatedPath(dict(published), probe_services=True)
    path.monitor.schedule.limits.interval = interval
    return path


def most_within(probes, seconds):
    """Return the most probes that one address and port got in any such period."""
    return max(
        Counter(
            (one.target.address, one.target.kind.port)
            for one in probes
            if first <= one.started < first + seconds
        ).most_common(1)[0][1]
        for first in {one.started for one in probes}
    )


@pytest.mark.parametrize("interval", [1, 4])
@pytest.mark.parametrize("published", SMALL.values(), ids=SMALL)
def test_healthy_address_is_probed_at_most_once_per_interval(published, interval):
    assert most_within(started(published, interval).run(60).probes, interval) == 1


def test_occasional_lost_packet_leaves_most_ports_of_a_nat_to_clients():
    rng = Random(0)
    path = started(SMALL["no topology"], 4).fail(lambda _: rng.random() < 0.01).run(360)
    assert most_within(path.probes, 120) <= 40
    assert path.states == ["reachable"]


def test_missed_heartbeat_shortens_the_detection_with_a_long_interval():
    path = started({CART: pods(1)}, 30).run(5).fail()
    path.silent = True
    assert path.run(5).state == "unreachable"


@pytest.mark.parametrize("result", [Result.TIMEOUT, Result.NO_ROUTE])
@pytest.mark.parametrize("standby", [{CART}, set()], ids=["standby", "in use"])
@pytest.mark.parametrize("published", SMALL.values(), ids=SMALL)
def test_dead_pod_gets_fewer_than_sixteen_probes_a_minute_and_then_five(published, standby, result):
    dead = published[CART][0].address
    path = started(published)
    path.source.standby = standby
    before = len(path.run(10).probes)
    path.fail(lambda one: one.address == dead, result).run(150)
    unanswered = [one for one in path.probes[before:] if one.target.address == dead]
    assert path.monitor.path.set_aside
    assert most_within(unanswered, 60) < 16
    assert most_within(unanswered[11:], 60) == 5


def test_rechecks_of_a_dead_pod_cause_no_extra_probes_of_healthy_ones():
    path = started(SMALL["no topology"]).run(10).fail(lambda one: one.address == "10.1.0.1").run(20)
    before = len(path.probes)
    assert most_within(path.run(60).probes[before:], 1) == 1


@pytest.mark.parametrize(("pause", "period"), [(4, 35), (3, 20), (5, 30), (4, 120)])
def test_cluster_is_used_between_repeated_pauses(pause, period):
    path = started(SMALL["no topology"]).run(10)
    for _ in range(7):
        path.fail().run(pause).heal().run(14)
        assert path.monitor.path.set_aside == set()
        path.run(period - pause - 14)
    assert "unreachable" in path.states


@pytest.mark.parametrize("rtt", [1.1, 1.5, 3])
@pytest.mark.parametrize("published", [*SMALL.values(), fleet(10)], ids=[*SMALL, "fleet"])
def test_cluster_behind_a_slow_relay_returns_and_stays(published, rtt):
    path = started(published).run(10)
    path.rtt = rtt
    path.run(30)
    assert not any(path.run(1).monitor.path.set_aside for _ in range(60))
    assert path.fail().run(6 + 3 * rtt).state == "unreachable"


@pytest.mark.parametrize("rtt", [1.1, 2])
@pytest.mark.parametrize("published", [*SMALL.values(), fleet(10)], ids=[*SMALL, "fleet"])
def test_new_leader_keeps_using_a_cluster_behind_a_slow_relay(published, rtt):
    former = started(published).run(10)
    former.rtt = rtt
    saved = former.run(60).monitor.state
    path = SimulatedPath(dict(published), rtt=rtt, saved=saved, probe_services=True)
    assert not any(path.run(0.25).monitor.path.set_aside for _ in range(120))


@pytest.mark.parametrize("published", SMALL.values(), ids=SMALL)
def test_new_leader_leaves_a_distant_cluster_that_is_dark_within_four_seconds(published):
    saved = SimulatedPath(dict(published), rtt=0.3, probe_services=True).run(20).monitor.state
    path = SimulatedPath(dict(published), rtt=0.3, saved=saved, probe_services=True)
    assert path.fail().run(4).state == "unreachable"


@pytest.mark.parametrize("rtt", [1.1, 3])
@pytest.mark.parametrize("published", [*SMALL.values(), fleet(10)], ids=[*SMALL, "fleet"])
def test_cluster_that_is_slow_from_the_start_is_verified_and_left_when_it_goes_dark(published, rtt):
    path = SimulatedPath(dict(published), rtt=rtt, probe_services=True)
    assert path.run(30).states == ["reachable"]
    assert not path.monitor.path.set_aside
    assert path.fail().run(6 + 3 * rtt).state == "unreachable"


each_slow_part = pytest.mark.parametrize(
    "is_slow",
    [
        in_zones("a"),
        on({"a0"}),
        lambda one: one.kind.service.name == "s1",
        lambda one: one.address == "10.0.1.1",
    ],
    ids=["zone", "node", "service", "pod"],
)


@each_slow_part
def test_slow_part_of_a_cluster_returns_and_stays(is_slow):
    path = started(fleet(10)).run(10)
    path.slow = lambda target: 1.5 * is_slow(target)
    path.run(45)
    assert not any(path.run(1).monitor.path.set_aside for _ in range(60))


@each_slow_part
@pytest.mark.parametrize("seconds", [0.5, 1.5])
def test_slow_part_of_a_cluster_stays_through_brief_pauses(is_slow, seconds):
    path = started(fleet(10)).run(10)
    path.slow = lambda target: 1.5 * is_slow(target)
    path.run(45)
    for _ in range(6):
        path.fail(is_slow).run(seconds).heal()
        assert not any(path.run(1).monitor.path.set_aside for _ in range(21))


@pytest.mark.parametrize(("answered_for", "waits"), [(5, False), (15, True)])
def test_probes_wait_for_a_slow_pod_after_a_failure_only_if_it_had_recovered(answered_for, waits):
    """A pod that drops SYNs looks slow, because the kernel sends them again after a second."""

    def is_sick(target):
        return target.address == "10.1.0.1"

    path = started({CART: pods(3)}).run(10).fail(is_sick).run(30).heal()
    seen = next(probe.target.seen for probe in path.probes if is_sick(probe.target))
    path.slow = lambda target: 1.0 * is_sick(target)
    assert any(path.run(0.25) and not seen.failures for _ in range(120))
    path.run(answered_for).fail(is_sick)
    assert any(path.run(0.05) and seen.failures for _ in range(600))
    path.probes.clear()
    retry = next(probe for probe in path.run(2).probes if is_sick(probe.target))
    assert (retry.timeout > 1) is waits


class Nat:
    """Gives the leader's node 64 ports per destination, and holds each for 120 s."""

    def __init__(self, path):
        self._path, self._taken = path, defaultdict(list)

    def connect(self, address):
        now = self._path.now
        held = self._taken[address] = [at for at in self._taken[address] if at > now - 120]
        if len(held) < 64:
            held.append(now)
        return held[-1] == now


@pytest.mark.parametrize("share", [0.5, 1], ids=["loss", "outage"])
@pytest.mark.parametrize("seed", slow_after_first(range(3)))
def test_probes_do_not_keep_a_nat_full_after_a_fault(seed, share):
    path, rng = started({CART: pods(3)}, 4), Random(seed)
    nat = Nat(path)

    def failures_of_a_client(seconds):
        return sum(not nat.connect("10.1.0.1") for _ in range(seconds // 5) if path.run(5))

    path.fail(lambda one: not nat.connect(one.address))
    assert failures_of_a_client(130) == 0
    path.fail(lambda one: not nat.connect(one.address) or rng.random() < share).run(30)
    path.fail(lambda one: not nat.connect(one.address))
    failures_of_a_client(180)
    assert failures_of_a_client(120) == 0
    assert (path.monitor.path.set_aside, path.monitor.path.loss.severe) == (set(), False)


def test_slow_nodes_are_not_packet_loss():
    path = started(fleet(6, nodes=NODES[:6])).run(10)
    path.slow = lambda target: 1.2 * (target.node in NODES[:3])
    path.run(60)
    assert not any(path.run(1).monitor.path.loss.percent for _ in range(60))


def test_long_interval_does_not_prolong_the_recovery_delay():
    path = started({CART: pods(1)}, 60).run(5).fail()
    path.silent = True
    path.run(10).heal().silent = False
    while not path.run(1).monitor.path.recovering:
        assert path.now < 1080
    assert path.run(13).state == "reachable"
